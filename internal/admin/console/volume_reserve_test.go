package console

import "testing"

func TestReserveForms(t *testing.T) {
	f := newFake(t)
	f.reply("ShowVolume", `name: "db" size: 1073741824`)
	f.see("/volume?name=db&form=reserve", "", "The volume is thin", "!Make thin")

	f.reply("ShowVolume", `name: "db" size: 1073741824 reserved: true`)
	f.reply("ReserveVolume", `name: "db" reserved: true`)
	f.see("/volume?name=db", "do=reserve&reserve=true", "Space reserved", ", reserved")
	f.called("ReserveVolume", `name: "db" reserve: true`)
	f.see("/volume?name=db&form=reserve", "", "Make thin")

	for field, want := range map[string]string{"": "", "true": " reserve: true", "false": " reserve: false"} {
		f.see("/volumes", "do=create&name=db&size=1G&reserve="+field)
		f.called("CreateVolume", `name: "db" size: 1073741824`+want)
	}
}
