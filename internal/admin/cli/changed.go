package cli

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
)

// repeatable lists the commands that also succeed if there is nothing to change, and whose only effect is on the metadata.
// They say whether they have changed it. docs/reference/scripting.md has the same list.
var repeatable = []string{
	"cluster set", "pool set", "target allow", "target map", "user quota", "volume bind", "volume label", "volume limit", "volume resize",
	"volume set", "volume snapshot default-schedule", "volume snapshot schedule",
}

// outcome reports whether a repeatable command has changed anything. known is false for other commands, for one that
// has only read, and for a metaserver of an earlier release.
func (inv *invocation) outcome() (changed, known bool) {
	if inv.changes == nil || !slices.Contains(repeatable, strings.TrimPrefix(inv.command.CommandPath(), "ashlar ")) {
		return false, false
	}
	return inv.changes.Result()
}

// withChanged returns v with the field "changed" at the end of its object, or of each object in its list.
func withChanged(v any, changed bool) (any, error) {
	var text bytes.Buffer
	enc := json.NewEncoder(&text)
	enc.SetEscapeHTML(false)
	if err := enc.Encode(v); err != nil {
		return nil, err
	}
	add := func(object []byte) json.RawMessage {
		fields, ok := bytes.CutSuffix(bytes.TrimSpace(object), []byte("}"))
		if !ok || len(fields) == 1 {
			return object
		}
		return fmt.Appendf(nil, `%s,"changed":%t}`, fields, changed)
	}
	if !bytes.HasPrefix(text.Bytes(), []byte("[")) {
		return add(text.Bytes()), nil
	}
	var list []json.RawMessage
	err := json.Unmarshal(text.Bytes(), &list)
	for i := range list {
		list[i] = add(list[i])
	}
	return list, err
}
