package script

import "slices"

// ReadsGlobal reports whether the function, or one inside it, names a global variable in an expression.
func (p *Proto) ReadsGlobal(name string) bool {
	for _, i := range p.code {
		if i.op() == opGetGlobal && p.constants[i.d()].str() == name {
			return true
		}
	}
	return slices.ContainsFunc(p.inner, func(inner *Proto) bool { return inner.ReadsGlobal(name) })
}
