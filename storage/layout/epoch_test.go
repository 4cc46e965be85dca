package layout

import (
	"math/rand/v2"
	"testing"
)

// TestEpochs: the users of a path take epochs in random order, either their own or from a metaserver that may not know the others.
// Each epoch is above all that its user has seen, and no two users get the same one. Some users restart with an early number.
func TestEpochs(t *testing.T) {
	const users, steps = 4, 20000
	r := rand.New(rand.NewPCG(1, 1))
	var issued Epoch
	var own, seen [users]Epoch
	var numbers uint64
	of := map[Epoch]int{}
	for range steps {
		i, from := r.IntN(users), r.IntN(users)
		seen[i] = max(seen[i], own[from])
		if r.IntN(20) == 0 {
			own[i] = Early(numbers)
			seen[i] = 0
			numbers++
		}
		var next Epoch
		if own[i] == 0 || r.IntN(10) == 0 {
			next = issued.Next(seen[i])
			issued = next
		} else {
			next = own[i].Above(seen[i])
		}
		if other, ok := of[next]; ok || next <= seen[i] {
			t.Fatalf("user %d, who has seen %d, got %d, which user %d had", i, seen[i], next, other)
		}
		of[next] = i
		own[i] = next
		seen[i] = next
	}
	for _, e := range []Epoch{0, 7, issued, Early(3), 5<<numberBits | 9, 5<<numberBits | early | 9} {
		for _, least := range []uint64{0, 8, 1 << 34, 1 << 35} {
			a := e.AtLeast(least)
			if a < e || a != e && uint64(a.counted()) != least || least < EarlyNumbers && uint64(a.counted()) < least {
				t.Errorf("epoch %d with a number of at least %d is %d", e, least, a)
			}
		}
	}
	if issued <= numberMask {
		t.Errorf("the metaserver was not told of any round: %d", issued)
	}
}
