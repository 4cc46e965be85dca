package action

import (
	"fmt"
	"reflect"
	"testing"
)

func expect(t *testing.T, got Text, plain string, actions ...Action) {
	t.Helper()
	if got.Plain() != plain || !reflect.DeepEqual(got.Actions(), actions) {
		t.Errorf("got  %q %+v\nwant %q %+v", got.Plain(), got.Actions(), plain, actions)
	}
}

func TestFormatHasTheActionsThatItPrints(t *testing.T) {
	drain := Format("drain it (%s)", DiskRemove.With(3)).If(Lost)
	expect(t, Format("See %[3]s, or %[1]s.", drain, Space, Tasks), "See ashlar cluster tasks, or drain it (ashlar disk remove 3).",
		Action{Command: "cluster tasks"}, Action{Command: "disk remove", Arguments: []string{"3"}, Changes: true, Condition: Lost})
	expect(t, Join([]Text{Words("wait"), Tasks}, ": ").Capital(), "Wait: ashlar cluster tasks", Action{Command: "cluster tasks"})
	expect(t, DiskRemove, "ashlar disk remove {chunkserver}", Action{Command: "disk remove", Arguments: []string{"{chunkserver}"}, Changes: true})
}

func TestOnlyTheTextIsQuoted(t *testing.T) {
	expect(t, DiskRemovePath.With("/srv/it's {dir}").On("m1"), `ashlar disk remove '/srv/it'\''s {dir}'`,
		Action{Command: "disk remove", Arguments: []string{"/srv/it's {dir}"}, Changes: true, Machine: "m1"})
	template := Format("Remove {gateway} from {machine}: %s", GatewayRemove.On("{machine}"))
	expect(t, template.Fill(map[string]any{"gateway": Name("a b"), "machine": "m 1"}), "Remove 'a b' from m 1: ashlar gateway remove 'a b'",
		Action{Command: "gateway remove", Arguments: []string{"a b"}, Changes: true, Machine: "m 1"})
}

func TestFormatPrintsAsSprintf(t *testing.T) {
	const format = "%d %% of %q, %.1f or %03d: %[2]s, %v."
	operands := []any{85, "a%sb", 0.25, 7}
	expect(t, Format(format, operands...), fmt.Sprintf(format, operands...))
	expect(t, Format("Start %s."), "Start %s(MISSING).")
}

func TestCaption(t *testing.T) {
	for want, text := range map[string]Text{
		"Wait. It takes a minute.": Format("Wait (%s). It takes a minute.", Tasks),
		"Accept it:":               Format("Accept it: %s", VolumeAccept.With("v")),
		"Remove it:":               Format("Remove it: %s.", DiskRemovePath.With("/srv/a. b")),

		"Join it (ashlar machine token prints the command).":         Format("Join it (%s prints the command).", MachineToken),
		"Wait (ashlar cluster tasks) or free (ashlar cluster space)": Format("Wait (%s) or free (%s)", Tasks, Space),
		"It said (ashlar cluster tasks). Wait.":                      Format("It said (%s). Wait (%s).", "ashlar cluster tasks", Tasks),
	} {
		if got := text.Caption(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
