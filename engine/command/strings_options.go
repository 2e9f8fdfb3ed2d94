package command

// setOptions are the options of SET, GETEX and MSETEX. The expiration is left unparsed, because its meaning depends on
// the clock.
type setOptions struct {
	onlyNew, onlyOld bool           // NX, XX
	condition        valueCondition // IFEQ, IFNE, IFDEQ, IFDNE
	get              bool
	keepTTL          bool
	persist          bool
	expiry           []byte // the argument of EX, PX, EXAT or PXAT; nil if absent
	unit             expiryUnit
}

// parseSetOptions parses the arguments of SET after the value, and returns false on a syntax error.
func parseSetOptions(args [][]byte) (o setOptions, ok bool) {
	for len(args) > 0 {
		arg := args[0]
		switch {
		case isWord(arg, "NX") && !o.onlyOld && !o.condition.isSet():
			o.onlyNew = true
		case isWord(arg, "XX") && !o.onlyNew && !o.condition.isSet():
			o.onlyOld = true
		case isWord(arg, "GET"):
			o.get = true
		case isWord(arg, "KEEPTTL") && o.expiry == nil:
			o.keepTTL = true
		default:
			if !o.parseExpiry(args) && !o.parseCondition(args) {
				return o, false
			}
			args = args[1:]
		}
		args = args[1:]
	}
	return o, true
}

// parseCondition parses a valueCondition at the start of args. It returns false if there is none, or if it conflicts
// with an earlier condition. The same keyword may be repeated, and the last one counts.
func (o *setOptions) parseCondition(args [][]byte) bool {
	word := conditionWord(args[0])
	if word == "" || len(args) < 2 || o.onlyNew || o.onlyOld || o.condition.isSet() && o.condition.word != word {
		return false
	}
	o.condition = valueCondition{word, args[1]}
	return true
}

// parseGetExOptions parses the arguments of GETEX after the key, and returns false on a syntax error.
func parseGetExOptions(args [][]byte) (o setOptions, ok bool) {
	for len(args) > 0 {
		if isWord(args[0], "PERSIST") && o.expiry == nil {
			o.persist = true
			args = args[1:]
			continue
		}
		if !o.parseExpiry(args) {
			return o, false
		}
		args = args[2:]
	}
	return o, true
}

// parseExpiry parses EX, PX, EXAT or PXAT and its argument at the start of args. It returns false if there is none, or
// if it conflicts with an earlier TTL option. The same keyword may be repeated, and the last one counts.
func (o *setOptions) parseExpiry(args [][]byte) bool {
	unit, ok := parseExpiryUnit(args[0])
	if !ok || len(args) < 2 || o.keepTTL || o.persist || o.expiry != nil && o.unit != unit {
		return false
	}
	o.expiry, o.unit = args[1], unit
	return true
}

// parseExpiryUnit returns the unit for EX, PX, EXAT or PXAT. ok is false for any other word.
func parseExpiryUnit(word []byte) (unit expiryUnit, ok bool) {
	switch {
	case isWord(word, "EX"):
		return expiryUnit{seconds: true}, true
	case isWord(word, "PX"):
		return expiryUnit{}, true
	case isWord(word, "EXAT"):
		return expiryUnit{seconds: true, absolute: true}, true
	case isWord(word, "PXAT"):
		return expiryUnit{absolute: true}, true
	}
	return unit, false
}
