package multi

import "github.com/larder-db/larder/server/resp"

// argStorage holds the arguments of the first commands of a transaction.
type argStorage struct {
	args     [24][]byte
	text     [512]byte
	usedArgs int
	usedText int
}

// clone is resp.CloneArgs, which allocates only if the arguments do not fit into the storage.
func (a *argStorage) clone(args [][]byte) [][]byte {
	if len(args) > len(a.args)-a.usedArgs || textSize(args) > len(a.text)-a.usedText {
		return resp.CloneArgs(args)
	}
	end := a.usedArgs + len(args)
	clones := a.args[a.usedArgs:end:end]
	a.usedArgs = end
	for i, arg := range args {
		start := a.usedText
		a.usedText += copy(a.text[start:], arg)
		clones[i] = a.text[start:a.usedText:a.usedText]
	}
	return clones
}
