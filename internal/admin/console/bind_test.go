package console

import "testing"

// TestFormsKeepCHAP: empty fields keep a host's credentials, and only the check box removes them.
func TestFormsKeepCHAP(t *testing.T) {
	f := newFake(t)
	const target = `iqn: "iqn.x" luns { volume: "v" } initiators { name: "iqn.h" chap_user: "anna" }`
	f.reply("ShowTarget", target)
	f.reply("AllowInitiator", target)
	f.see("/target?iqn=iqn.x", "do=allow&host=iqn.h", "Host allowed", "No CHAP")
	f.called("AllowInitiator", `iqn: "iqn.x" initiator { name: "iqn.h" } confirmed: false`)
	for _, stranger := range []string{"*", "iqn.mistyped"} {
		f.see("/target?iqn=iqn.x", "do=allow&no-chap=on&host="+stranger, "is not the initiator name of a host in this group")
		f.called("AllowInitiator", "none")
	}
	f.see("/target?iqn=iqn.x", "do=allow&host=iqn.h&no-chap=on&chap-user=anna", "not both")
	f.called("AllowInitiator", "none")
	f.see("/target?iqn=iqn.x", "do=allow&host=iqn.h&no-chap=on", "Host allowed")
	f.called("AllowInitiator", `iqn: "iqn.x" initiator { name: "iqn.h" } replace_credentials: true confirmed: false`)

	const request = `volume: "v" host: "iqn.h" initiator: "iqn.h" per_host_chap: true `
	f.reply("ShowVolume", `name: "v" bindings { host: "node" initiator: "iqn.h" number: 7 note: "cinder" }`)
	f.see("/bind?name=v", "", "No CHAP")
	f.see("/bind?name=v", "do=bind&host=iqn.h")
	f.called("BindVolume", request+`note: "cinder"`)
	f.see("/bind?name=v", "do=bind&host=iqn.h&no-chap=on")
	f.called("BindVolume", request+`note: "cinder" credentials {} replace_credentials: true`)
}
