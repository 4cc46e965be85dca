package auth

import (
	"slices"
	"time"

	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/storage/awaited"
)

// Notes returns the notes about users for the cluster status.
func (us *Users) Notes() (notes []action.Text) {
	if r := us.Restored(); r != nil {
		notes = append(notes, us.restoreNote(r))
	}
	if r := us.c.lastRestore(); r != nil && r.Unconfirmed && len(r.Kept) > 0 {
		notes = append(notes, action.Words("Tokens and passwords from before the restore are refused until most replicas of all data have "+
			"confirmed that they were not revoked. Start or join the missing machines. If their disks are lost, a salvage ends the wait. "+
			"Root on a machine with the metadata service does not wait, and can give users and drivers new tokens, which work immediately."))
	}
	notes = append(notes, us.overlapNotes()...)
	exposed, unreadable := 0, 0
	for _, u := range us.List() {
		switch {
		case u.PasswordExposed():
			exposed++
		case u.password != nil && !u.HasPassword():
			unreadable++
		}
	}
	if exposed > 0 {
		notes = append(notes, action.Format("Passwords that were once stored unsealed: %d. Old backups and copies on the disks have their "+
			"hashes, so change them. %s names the users.", exposed, action.UserList))
	}
	if unreadable > 0 {
		notes = append(notes, action.Format("Passwords that the metadata service cannot unseal: %d. Give it the correct seal-key-file, "+
			"or have the users sign in with their tokens and set new passwords.", unreadable))
	}
	return notes
}

func (us *Users) restoreNote(r *Restored) action.Text {
	list := func(names []string) string {
		return awaited.List("user", names, func(name string) string { return name })
	}
	text := action.Format("A restore of the metadata on %s revoked all sign-ins and machine tokens.",
		action.Time(time.UnixMilli(r.TimeUnixMs), action.Date))
	back := slices.DeleteFunc(slices.Clone(r.Kept), func(name string) bool { return us.Named(name) == nil })
	if len(back) > 0 {
		text = action.Format("%s It brought back %s: check %s.", text, list(back), action.UserList)
	}
	if len(r.Removed) > 0 {
		text = action.Format("%s It removed %s (removed, restricted or given a new token after the backup).", text, list(r.Removed))
	}
	if len(r.PasswordsRemoved) > 0 {
		text = action.Format("%s It removed the outdated password of %s.", text, list(r.PasswordsRemoved))
	}
	return text
}
