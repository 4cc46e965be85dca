package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// contextRemedy tells how to use commands without the certificate of a metaserver's machine.
const contextRemedy = "get a token on a metaserver's machine (sudo ashlar user create NAME --role admin), and save it here (ashlar context add NAME TOKEN)"

// errNoMetaserverRole is the error of a command that root runs on a machine without a metaserver.
var errNoMetaserverRole = errors.New("this machine has no certificate with the role metaserver, which commands need: " +
	"run the command on a metaserver's machine, or " + contextRemedy)

// asMachine uses the certificate in the identity directory dir, if the user can read it and it has the metaserver role.
// chosen is set if a flag names dir. Unless the metaservers are given, it also uses the addresses that are stored there.
func (w *caller) asMachine(dir string, chosen, given bool) error {
	if dir == "" {
		return nil
	}
	id, unreadable := trust.Open(dir, trust.Metaserver, nil)
	switch {
	case unreadable == nil && id.Machine().ID != "":
		w.id = id
	case chosen && unreadable == nil && id.Holder().ID != "":
		return &callError{fmt.Sprintf("--identity-dir: %s has no certificate with the role metaserver", dir), errNoMetaserverRole}
	case chosen:
		return cmp.Or(unreadable, fmt.Errorf("--identity-dir: %s has no certificate with the role metaserver", dir))
	}
	if given {
		return nil
	}
	if w.id == nil {
		id, _ = trust.OpenAnonymous(dir) // without a state, the machine has not joined as far as this user can tell
		if err := checkAnonymous(id, dir, unreadable); err != nil {
			return err
		}
	}
	if len(trust.MetaserverAddresses(id.Addresses())) > 0 {
		w.meta = ""
		w.id = id
		w.stored = true
		w.ifMoved = "name one with --meta HOST:PORT"
		if _, err := os.Stat(machine.DefaultFile); err == nil {
			w.ifMoved = "tell this machine: ashlar setup --meta HOST:PORT"
		}
	}
	return nil
}

// checkAnonymous returns an error if this machine's cluster refuses a caller without credentials. unreadable is the error
// from reading the certificate, if any.
func checkAnonymous(id *trust.Identity, dir string, unreadable error) error {
	closed := id.State().GetAccess() == metav1.Access_ACCESS_CLOSED && len(trust.MetaserverAddresses(id.Addresses())) > 0
	_, err := os.Stat(trust.SealKeyFile(dir))
	switch {
	case errors.Is(err, fs.ErrPermission) && dir == trust.DefaultDir:
		if _, err := os.Stat(machine.DefaultFile); err != nil { // the directory may belong to a daemon of an open cluster
			return nil //nolint:nilerr // the command may still succeed
		}
	case !closed:
		return nil
	case unreadable == nil:
		return errNoMetaserverRole
	case !errors.Is(unreadable, fs.ErrPermission):
		return unreadable
	}
	return errors.New("only root can read this machine's certificate: run the command with sudo, or " + contextRemedy)
}
