// Command backup measures backups, restores, exports, imports and moves on this machine.
//
//	go run ./test/bench/backup [flags]          make bench NAME=backup ARGS="-other OLD-BINARY"
//
// Each part starts its own "ashlar dev --separate". The S3 server is versitygw on the same disk. The data alternates
// between a random MiB and one of text, and no block occurs twice.
//
//	full         a full backup and its restore, alternating with restic on an image with the same data
//	host         a backup and a restore beside a light or a saturating host on another volume, alternating with no host
//	incremental  a backup after 1 % of the data has changed, in a full volume and in a sparse one of 1 TiB
//	move         an idle move, alternating with a restore of the same data, and the pause for a host on a moving volume
//	scattered    the uploads of backups after scattered 4 KiB writes, and a restore after 1 and after 100 of them
//	transfer     volume create --from and volume export, alternating with another binary
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/ashlar-storage/ashlar/test/bench/internal/harness"
)

const mib = 1 << 20

func main() { harness.Main("backup", run) }

type bench struct {
	binary, other, restic, versitygw string
	parts                            []string
	mib, hostMiB, incrementalMiB     int
	rounds, depth                    int
	hosts                            []string
	share                            int

	dir  string
	data *generator
}

// parts are the parts by name.
var parts = map[string]func(*bench, context.Context) error{
	"full": (*bench).full, "host": (*bench).host, "incremental": (*bench).incremental, "transfer": (*bench).transfer,
	"scattered": (*bench).scattered, "move": (*bench).move,
}

func (b *bench) parse(args []string) error {
	f := harness.Flags("backup", &b.binary)
	f.StringVar(&b.other, "other", "", "another ashlar binary, for the part transfer")
	f.StringVar(&b.restic, "restic", "restic", "restic, for the part full; empty to do without")
	f.StringVar(&b.versitygw, "versitygw", "bin/tools/versitygw", "the S3 server")
	list := f.String("parts", "full,host,incremental,move,scattered,transfer", "the parts to run")
	f.IntVar(&b.mib, "mib", 1024, "data of the parts full, move and transfer, in MiB")
	f.IntVar(&b.hostMiB, "host-mib", 512, "data of the part host, in MiB")
	f.IntVar(&b.incrementalMiB, "incremental-mib", 10240, "data of the part incremental, in MiB; the disk in $TMPDIR needs four times as much")
	f.IntVar(&b.rounds, "rounds", 3, "rounds, of which the tables show the medians")
	f.IntVar(&b.depth, "depth", 32, "queue depth of the saturating host")
	hosts := f.String("hosts", "light,saturating", "the rows of the part host")
	f.IntVar(&b.share, "share", 0, "backup share of the pool in the part host, in percent; 0 for the default")
	if err := f.Parse(args); err != nil {
		return err
	}
	if min(b.mib, b.hostMiB, b.rounds, b.depth) < 1 || b.incrementalMiB < 100 || b.incrementalMiB > sparseMiB {
		return errors.New("sizes, -rounds and -depth must be at least 1, and -incremental-mib between 100 MiB and 1 TiB")
	}
	b.hosts = strings.Split(*hosts, ",")
	for _, name := range b.hosts {
		if name != light && name != saturating {
			return fmt.Errorf("there is no host %q: choose from %s", name, f.Lookup("hosts").DefValue)
		}
	}
	programs := map[string]*string{"-binary": &b.binary, "-other": &b.other}
	b.parts = strings.Split(*list, ",")
	for _, name := range b.parts {
		if parts[name] == nil {
			return fmt.Errorf("there is no part %q: choose from %s", name, f.Lookup("parts").DefValue)
		}
		if name != "transfer" {
			programs["-versitygw"] = &b.versitygw
		}
		if name == "full" {
			programs["-restic"] = &b.restic
		}
	}
	for name, program := range programs {
		if *program == "" {
			continue
		}
		path, err := exec.LookPath(*program)
		if err == nil {
			*program, err = filepath.Abs(path)
		}
		if err != nil {
			return fmt.Errorf("%w: specify %s FILE", err, name)
		}
	}
	return nil
}

func run(ctx context.Context, args []string) error {
	b := &bench{}
	if err := b.parse(args); err != nil {
		return err
	}
	b.data = newGenerator()
	for _, name := range b.parts {
		var err error
		if b.dir, err = os.MkdirTemp("", "ashlar-backup-"); err != nil {
			return err
		}
		if err := errors.Join(parts[name](b, ctx), os.RemoveAll(b.dir)); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}
