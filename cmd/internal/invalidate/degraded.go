package invalidate

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
)

// adviceLifetime is how long the advice for an unchanged problem is reused.
const adviceLifetime = time.Minute

// ruleReport is the last reported state of a rule. A rule is degraded while it has a problem: its keys cannot be derived
// or deleted, and purges of its prefix take the place of deletions.
type ruleReport struct {
	problems string // a hash of the problems from which advice was made; "" if there were none
	advice   SetupError
	advised  time.Time
}

// acceptRules returns a SetupError if a rule has a problem at startup, unless a follower has already run with that rule
// and publication. A restart must not turn one degraded rule into the end of all rules.
func (s *session) acceptRules(ctx context.Context) error {
	var refusal *SetupError
	var faulty []*ruleTables
	var problem string
	for _, r := range s.catalog.rules {
		joined, err := s.checkJoined(ctx, r.rule)
		if err != nil {
			return err
		}
		own := r.problem
		if s.catalog.publication.ViaRoot {
			own = cmp.Or(own, s.viaRootProblem())
		}
		if joined != "" && refusal == nil {
			refusal = &SetupError{Problem: joined}
		}
		if joined != "" || own != "" {
			faulty, problem = append(faulty, r), cmp.Or(problem, own)
		}
	}
	if len(faulty) == 0 {
		return nil
	}
	ranBefore, err := s.ranBefore(ctx, faulty)
	if err != nil || ranBefore {
		return err
	}
	if refusal == nil {
		if refusal, err = s.advise(ctx, problem, faulty); err != nil {
			return err
		}
	}
	return refusal
}

// checkJoined returns why a template seems to contain a second rule, or "". A key such as a:{id},b=c:{x} is valid, so
// the second rule's table must exist.
func (s *session) checkJoined(ctx context.Context, rule *Rule) (string, error) {
	for _, table := range rule.embeddedTables() {
		oid, err := s.db.findTable(ctx, table)
		if err != nil {
			return "", err
		}
		if oid != 0 {
			return fmt.Sprintf("--delete %q seems to contain a second rule, for the table %s: give each rule its own --delete, or write {=} for a literal =", rule, table), nil
		}
	}
	return "", nil
}

// ranBefore reports whether the stored position shows that a follower has run with the rules and the publication.
func (s *session) ranBefore(ctx context.Context, rules []*ruleTables) (bool, error) {
	if s.catalog.publication.OID == 0 {
		return false, nil
	}
	stored, err := s.readPosition(ctx)
	if err != nil { // without a slot, this is a first start
		if slot, slotErr := s.db.readSlot(ctx, s.Slot); slot == nil && slotErr == nil {
			return false, nil
		}
		return false, err
	}
	if stored.ByRule != nil && stored.Publication != s.catalog.publication.OID {
		return false, nil
	}
	return !slices.ContainsFunc(rules, func(r *ruleTables) bool { return !stored.hasRule(r.rule, s.rulesHash()) }), nil
}

// checkPurgeScopes returns a SetupError for a new rule whose first purge may delete other data. A rule with which a follower may have
// run only gets a warning, because an exit would leave all keys stale.
func (s *session) checkPurgeScopes(ctx context.Context) error {
	unclear := slices.DeleteFunc(slices.Clone(s.catalog.rules), func(r *ruleTables) bool { return !r.rule.mayPurgeLongerKeys() })
	if len(unclear) == 0 {
		return nil
	}
	stored, err := s.readPosition(ctx)
	if err != nil {
		return err
	}
	if stored.LSN == "" { // if there is a slot, Larder has lost the position
		if slot, err := s.db.readSlot(ctx, s.Slot); slot != nil || err != nil {
			return err
		}
	}
	for _, r := range unclear {
		if !stored.hasRule(r.rule, s.rulesHash()) {
			return &SetupError{Problem: fmt.Sprintf("--delete %q would also purge keys such as %s:other, because its last column may have colons: %s",
				r.rule, r.exampleKey(), textShapeAdvice)}
		}
	}
	return nil
}

const textShapeAdvice = "write it as {name:word} if it has none, or as {name:text} if no other data has the prefix"

// readPosition returns the stored position, or the zero position, over a connection of its own.
func (s *session) readPosition(ctx context.Context) (position, error) {
	cache, err := s.connectCache(ctx)
	if err != nil {
		return position{}, err
	}
	defer cache.Close()
	text, err := cache.Get(s.positionKey())
	return parsePosition(text), err
}

// logRules logs each rule with an example key, and warns of likely mistakes.
func (s *session) logRules() {
	for _, r := range s.catalog.rules {
		s.Log.Info("invalidating", "rule", r.rule, "example", r.exampleKey())
		if doubt := r.rule.doubt(); doubt != "" {
			s.Log.Warn("check that the application's keys look like the example: "+doubt, "rule", r.rule, "example", r.exampleKey())
		}
		if r.rule.mayPurgeLongerKeys() {
			s.Log.Warn("a purge also deletes longer keys, because the last column may have colons: "+textShapeAdvice,
				"rule", r.rule, "example", r.exampleKey()+":other")
		}
	}
}

// reportRules updates the log and the metrics for the rules whose problems have changed.
func (s *session) reportRules(ctx context.Context) {
	for i, r := range s.catalog.rules {
		report, refusal := &s.reports[i], cmp.Or(s.backlogs[i].refusal, s.purges.refusals[r.rule])
		problems := ""
		if r.problem != "" || refusal != "" {
			list := []string{r.problem, refusal}
			for _, t := range r.tables {
				list = append(list, t.problem)
			}
			problems = hashSet(list)
		}
		if problems == report.problems && time.Since(report.advised) < adviceLifetime {
			continue
		}
		advice := SetupError{Problem: cmp.Or(refusal, r.problem)}
		if r.problem != "" && refusal == "" {
			if full, err := s.advise(ctx, r.problem, []*ruleTables{r}); err == nil {
				advice = *full
			} else {
				s.Log.Warn("cannot find the fix for a rule", "rule", r.rule, "error", err)
			}
		}
		if advice != report.advice {
			fix := strings.ReplaceAll(advice.Fix, "\n", " ")
			if s.status.setRemedy(r.rule, cmp.Or(fix, advice.Problem)); problems == "" {
				s.Log.Info("a rule is no longer degraded", "rule", r.rule)
			} else {
				s.Log.Warn("a rule is degraded, so all its keys are purged in place of single ones", "rule", r.rule, "problem", advice.Problem, "fix", fix)
			}
		}
		*report = ruleReport{problems, advice, time.Now()}
	}
}
