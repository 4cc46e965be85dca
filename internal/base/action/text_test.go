package action

import (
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
	drain := Format("drain it (%s)", Drain.With(3)).If(Lost)
	expect(t, Format("See %[3]s, or %[1]s.", drain, Space, Tasks), "See ashlar cluster tasks, or drain it (ashlar chunkserver drain 3).",
		Action{Command: "cluster tasks"}, Action{Command: "chunkserver drain", Arguments: []string{"3"}, Changes: true, Condition: Lost})
	expect(t, Join([]Text{Words("wait"), Tasks}, ": ").Capital(), "Wait: ashlar cluster tasks", Action{Command: "cluster tasks"})
	expect(t, Drain, "ashlar chunkserver drain {chunkserver}", Action{Command: "chunkserver drain", Arguments: []string{"{chunkserver}"}, Changes: true})
}

func TestOnlyTheTextIsQuoted(t *testing.T) {
	expect(t, DiskRemove.With("/srv/it's {dir}").On("m1"), `ashlar machine disk remove '/srv/it'\''s {dir}'`,
		Action{Command: "machine disk remove", Arguments: []string{"/srv/it's {dir}"}, Changes: true, Machine: "m1"})
	template := Format("Remove {gateway} from {machine}: %s", GatewayRemove.On("{machine}"))
	expect(t, template.Fill(map[string]any{"gateway": Name("a b"), "machine": "m 1"}), "Remove 'a b' from m 1: ashlar gateway remove 'a b'",
		Action{Command: "gateway remove", Arguments: []string{"a b"}, Changes: true, Machine: "m 1"})
}

func TestFind(t *testing.T) {
	const stored = "Run ashlar machine remove m1.b. Accept (ashlar cluster upgrade start --accept-pause), not ashlar machine remove m10"
	expect(t, Find(stored, UpgradeStart, UpgradeWithPause, MachineRemove.With("m1"), MachineRemove.With("m1.b")), stored,
		MachineRemove.With("m1.b").Actions()[0], UpgradeWithPause.Actions()[0])
}
