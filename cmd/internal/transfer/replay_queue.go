package transfer

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"os"
	"strconv"

	"github.com/larder-db/larder/internal/replyio"
)

// transactionQueue holds the commands of a log's transaction until its EXEC, which a crash may have cut off. One script can log
// any amount of data that way, so all but the last replayBatchBytes are in a file.
type transactionQueue struct {
	file    *os.File
	spilled int64  // bytes of file that are in use
	tail    []byte // each command is preceded by one that has only its database
	reader  bufio.Reader
}

// add appends a command for database db.
func (q *transactionQueue) add(db int, args [][]byte) error {
	q.tail = replyio.AppendCommand(q.tail, strconv.AppendInt(nil, int64(db), 10))
	q.tail = replyio.AppendCommand(q.tail, args...)
	if len(q.tail) < replayBatchBytes {
		return nil
	}
	n, err := q.file.WriteAt(q.tail, q.spilled)
	q.spilled += int64(n)
	q.tail = nil
	return err
}

// drain calls execute for each command, and empties the queue.
func (q *transactionQueue) drain(execute func(db int, args [][]byte) error) error {
	defer q.discard()
	q.reader.Reset(io.MultiReader(io.NewSectionReader(q.file, 0, q.spilled), bytes.NewReader(q.tail)))
	for {
		number, err := readCommand(&q.reader)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		args, err := readCommand(&q.reader)
		if err != nil {
			return err
		}
		if err := execute(atoiOrZero(string(number[0])), args); err != nil {
			return err
		}
	}
}

func (q *transactionQueue) discard() { q.spilled, q.tail = 0, q.tail[:0] }
