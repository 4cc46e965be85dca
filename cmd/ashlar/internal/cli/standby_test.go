package cli

import "testing"

const testStandby = `volumes: "db" volumes: "log" repository: "r" cluster: "c1" state: "following" `

func TestStandbyPromoteWaitsForAFreshPoll(t *testing.T) {
	m := newScriptedMeta(t)
	stale := `now_unix_ms: 20 standbys { ` + testStandby + `applied: "1" newest: "1" checked_unix_ms: 10 }`
	m.reply("ListStandbys", stale, stale, stale,
		`standbys { `+testStandby+`applied: "1" newest: "2" checked_unix_ms: 20 }`,
		`standbys { `+testStandby+`applied: "2" newest: "2" checked_unix_ms: 20 }`)
	m.reply("PromoteStandby", `volumes: "db" volumes: "log" backup: "2" taken_unix_ms: 5 unmapped: "db"`)
	expectOutput(t, m.address, "standby promote db,log --wait", "promoted db,log, with backup 2", "!had not been applied",
		"ashlar cluster recover --repository r --cluster c1 --no-restore --apply")
	m.mu.Lock()
	defer m.mu.Unlock()
	if left := m.replies["ListStandbys"]; len(left) != 1 || left[0] == stale {
		t.Errorf("promoted before the standby had caught up: %v", left)
	}
}

// The standby has followed another cluster before, whose last backup has a higher id.
func TestWaitAfterChangeOfCluster(t *testing.T) {
	m := newScriptedMeta(t)
	const before = testStandby + `applied: "9" newest: "2"`
	stale, current := `standbys { `+before+` }`, `standbys { `+testStandby+`applied: "2" newest: "2" }`
	m.reply("CreateStandby", before)
	m.reply("ListStandbys", stale, current)
	expectOutput(t, m.address, "standby create --cluster c1 --wait", "has applied backup 2")

	m.reply("ListStandbys", stale, stale, stale, stale, current)
	m.reply("PromoteStandby", `volumes: "db" volumes: "log" backup: "2"`)
	expectOutput(t, m.address, "standby promote db,log --wait", "promoted")
	m.mu.Lock()
	defer m.mu.Unlock()
	if left := m.replies["ListStandbys"]; len(left) != 1 {
		t.Errorf("promoted with the data of the other cluster: %v", left)
	}
}

func TestStandbyCommands(t *testing.T) {
	m := newScriptedMeta(t)
	m.reply("ListStandbys", `standbys { `+testStandby+`applied: "1" newest: "2" kept: "db@before" clones: "db-test" error: "a pack is damaged" }`)
	expectOutput(t, m.address, "standby list", "db,log", "a pack is damaged", "ashlar volume clone db@before", "db-test")

	m.reply("PromoteStandby", `volumes: "db" backup: "1" taken_unix_ms: 5`)
	expectOutput(t, m.address, "standby promote db,log", "Deleted log", "The newer backup 2 had not been applied", "!cluster recover")

	m.reply("DeleteStandby", "")
	expectOutput(t, m.address, "standby delete db,log", "ERROR: nothing was changed")
	m.called("DeleteStandby", "none")
	expectOutput(t, m.address, "standby delete db,log --yes --with-snapshots", "deleted standby db,log")
	m.called("DeleteStandby", `volumes: "db" volumes: "log" with_snapshots: true`)
}
