package console

import (
	"strings"

	"github.com/ashlar-storage/ashlar/internal/base/action"
)

// confirmed returns the field "confirmed" of a request. A form has it only if its page has shown the harm.
func (v *visit) confirmed() *bool { return new(v.r.PostForm.Get("confirmed") != "") }

// AsksConfirm, AsksReuse and AsksShared report whether the error on the page advises the checkbox that accepts a risk.
func (v *visit) AsksConfirm() bool { return v.asks(action.Confirmed) }
func (v *visit) AsksReuse() bool   { return v.asks(action.ForceReuse) }
func (v *visit) AsksShared() bool  { return v.asks(action.Shared) }

func (v *visit) asks(f action.Field) bool { return strings.Contains(v.Error, formAdvice[f]) }
