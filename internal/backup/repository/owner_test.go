package repository

import "testing"

func TestOwnerRecords(t *testing.T) {
	s := newSite(t)
	want := func(got Owner, err error, number uint64, token string) {
		t.Helper()
		if err != nil || got.Number != number || got.Token != token {
			t.Fatalf("the newest record is %+v (%v), want %d with the token %q", got, err, number, token)
		}
	}
	add := func(number uint64, token string, newest uint64, winner string) {
		t.Helper()
		got, err := s.AddOwner(t.Context(), clusterA, Owner{Number: number, Token: token})
		want(got, err, newest, winner)
	}
	got, err := s.NewestOwner(t.Context(), clusterA, 0)
	want(got, err, 0, "")

	for number := range uint64(10) {
		add(number+1, "original", number+1, "original")
	}
	names, err := s.listNames(t.Context(), clusterA+ownerDir)
	if err != nil || len(names) != ownersKept {
		t.Errorf("the records are %v (%v)", names, err)
	}

	// A rival gets neither a number that is taken, nor one whose record was deleted. Another cluster has its own records.
	add(10, "copy", 10, "original")
	add(2, "copy", 10, "original")
	got, err = s.NewestOwner(t.Context(), clusterB, 0)
	want(got, err, 0, "")

	// The repository is older than the caller, and its newest record is damaged.
	s.check(s.mem.Put(t.Context(), clusterA+ownerDir+ownerName(10), []byte("damaged")))
	got, err = s.NewestOwner(t.Context(), clusterA, 20)
	want(got, err, 10, "")
}
