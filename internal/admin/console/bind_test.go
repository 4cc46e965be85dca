package console

import "testing"

// TestFormsKeepCHAP: empty fields keep a host's credentials, and only the check box removes them.
func TestFormsKeepCHAP(t *testing.T) {
	f := newFake(t)
	const target = `iqn: "iqn.x" luns { volume: "v" } initiators { name: "iqn.h" chap_user: "anna" }`
	f.reply("ShowTarget", target)
	f.reply("AllowInitiator", target)
	f.see("/target?iqn=iqn.x", "do=allow&host=iqn.h", "Host allowed", "Remove CHAP")
	f.called("AllowInitiator", "none")
	f.see("/target?iqn=iqn.x", "do=allow&host=iqn.h&no-chap=on&chap-user=anna", "not both")
	f.called("AllowInitiator", "none")
	f.see("/target?iqn=iqn.x", "do=allow&host=iqn.h&no-chap=on", "Host allowed")
	f.called("AllowInitiator", `iqn: "iqn.x" initiator { name: "iqn.h" } replace_credentials: true`)

	const request = `volume: "v" host: "iqn.h" initiator: "iqn.h" refuse_reuse: true `
	f.reply("ShowVolume", `name: "v" bindings { host: "node" initiator: "iqn.h" number: 7 note: "cinder" }`)
	f.see("/bind?name=v", "", "Remove CHAP")
	f.see("/bind?name=v", "do=bind&host=iqn.h")
	f.called("BindVolume", request+`note: "cinder"`)
	f.see("/bind?name=v", "do=bind&host=iqn.h&no-chap=on")
	f.called("BindVolume", request+`credentials {} replace_credentials: true`)
}
