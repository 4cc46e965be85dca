package life

import (
	"slices"
	"time"
)

// setting is the model of one value in the metadata, such as a volume's name. It has more than one possible value after a
// command that has failed, or after a metadata restore that may have lost a change.
type setting[T comparable] struct{ candidates []*candidate[T] }

// candidate is a value that a setting may have, or may have had.
type candidate[T comparable] struct {
	value T
	// effective is the latest time at which the value may take effect.
	effective time.Time
	// replaced is the time since which the setting is known to have another value, or never.
	replaced time.Time
}

func newSetting[T comparable](value T) *setting[T] {
	s := &setting[T]{}
	s.allow(value)
	return s
}

// allow adds a possible value.
func (s *setting[T]) allow(value T) *candidate[T] {
	c := &candidate[T]{value: value, effective: time.Now(), replaced: never}
	s.candidates = append(s.candidates, c)
	return c
}

// try adds the value of a command that is about to run. It returns the function that takes the command's error.
func (s *setting[T]) try(value T) func(error) {
	began := time.Now()
	c := s.allow(value)
	c.effective = never
	return func(err error) {
		c.effective = time.Now().Add(when(err != nil, lateMax))
		if err == nil {
			s.confirm(value, began)
		}
	}
}

// confirm notes that the setting has had a value at some instant since a time.
func (s *setting[T]) confirm(value T, since time.Time) {
	for _, c := range s.candidates {
		if c.value != value && c.replaced.Equal(never) && !c.effective.After(since) {
			c.replaced = time.Now()
		}
	}
}

// values returns the different values of the candidates whose time of replacement meets a condition.
func (s *setting[T]) values(ok func(replaced time.Time) bool) (all []T) {
	for _, c := range s.candidates {
		if ok(c.replaced) && !slices.Contains(all, c.value) {
			all = append(all, c.value)
		}
	}
	return all
}

// possible returns the values that the setting may have now.
func (s *setting[T]) possible() []T { return s.values(never.Equal) }

func (s *setting[T]) mayBe(value T) bool { return slices.Contains(s.possible(), value) }

func (s *setting[T]) isCertain() bool { return len(s.possible()) == 1 }

// forgetChanges makes the values possible again that were replaced after a time.
func (s *setting[T]) forgetChanges(after time.Time) {
	for _, c := range s.candidates {
		if c.replaced.After(after) {
			c.replaced = never
		}
	}
}

// hasChanged reports whether a value that the setting had at a time is impossible now.
func (s *setting[T]) hasChanged(since time.Time) bool {
	return slices.ContainsFunc(s.candidates, func(c *candidate[T]) bool {
		return c.effective.Before(since) && c.replaced.After(since) && !s.mayBe(c.value)
	})
}
