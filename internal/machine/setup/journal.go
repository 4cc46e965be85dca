package setup

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/ashlar-storage/ashlar/internal/base/atomicfile"
	"github.com/ashlar-storage/ashlar/internal/machine"
)

// setupFile holds the journal, in a directory that only root can write to.
var setupFile = filepath.Join(filepath.Dir(machine.DefaultFile), "setup.json")

// journal marks an unfinished setup. It holds no secret.
type journal struct {
	// Join is false on the machine that creates the cluster.
	Join bool `json:"join"`
	// Command is for an administrator who no longer knows it.
	Command string `json:"command"`
	// Previous is the configuration of a removed machine that is joining again.
	Previous *machine.Config `json:"previous,omitempty"`
	// Next is added to Result.Next.
	Next []string `json:"next,omitempty"`
	// Recovery is set if the machine recovers a cluster.
	Recovery *recovery `json:"recovery,omitempty"`
}

// readJournal returns nil if the file does not exist.
func readJournal() (*journal, error) {
	text, err := os.ReadFile(setupFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil //nolint:nilnil // no journal
	} else if err != nil {
		return nil, err
	}
	j := &journal{}
	if err := json.Unmarshal(text, j); err != nil {
		return nil, fmt.Errorf("%s is damaged (%w): remove it", setupFile, err)
	}
	return j, nil
}

// write replaces the file atomically and durably.
func (j *journal) write() error {
	file := setupFile
	text, err := json.MarshalIndent(j, "", "  ")
	if err != nil {
		return err
	}
	if err := atomicfile.MakeDir(filepath.Dir(file)); err != nil {
		return err
	}
	return atomicfile.Write(file, append(text, '\n'), 0o600)
}
