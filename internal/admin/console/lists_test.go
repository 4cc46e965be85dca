package console

import (
	"regexp"
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

func TestSearchByIdentifier(t *testing.T) {
	own := &metav1.Volume{Name: "db", Naa: []byte("\x60\x2a\x51\xaf\x4a\xd4\x84\x9b\x1c\x3f\x98\x51\x77\x12\x16\x6a")}
	kept := &metav1.Volume{Name: "moved", Naa: make([]byte, 16), Identity: &metav1.DiskIdentity{
		Designators: [][]byte{[]byte("\x01\x03\x00\x10\x60\x0a\x09\x80\x38\x30\x30\x31\x32\x33\x34\x35\x36\x37\x38\x39")},
	}}
	for text, want := range map[string]*metav1.Volume{
		"naa.602a51af4ad4849b1c3f98517712166a":                   own,
		"naa:602a51af4ad4849b1c3f98517712166a":                   own,
		"602A51AF4AD4849B1C3F98517712166A":                       own,
		"/dev/mapper/3602a51af4ad4849b1c3f98517712166a":          own,
		"/dev/disk/by-id/wwn-0x602a51af4ad4849b1c3f98517712166a": own,
		"1c3f98517712166a":                                       own,
		"naa.602a51af":                                           own,
		"3600a0980383030313233343536373839":                      kept,
		"4ad4":                                                   nil,
	} {
		for _, m := range []*metav1.Volume{own, kept, {Name: "brief"}} {
			if got := volumeSearch(text)(m); got != (m == want) {
				t.Errorf("%s finds %s: %t", text, m.GetName(), got)
			}
		}
	}
}

func TestListsKeepTheSelection(t *testing.T) {
	f := newFake(t)
	f.reply("ListVolumes", selectable)
	f.reply("ShowTarget", esxGroup)
	checked := regexp.MustCompile(`name="volume" value="(\d+)"[^>]* checked`)
	for _, list := range []string{"/volumes?", "/trash?", "/add-volumes?iqn=iqn.g&"} {
		page := f.see(list+"find=copy&volume=2&volume=5", "", "Also selected b").Body.String()
		if got := checked.FindAllStringSubmatch(page, -1); len(got) != 2 {
			t.Errorf("%s has selected %q", list, got)
		}
	}
}

func TestPoolOfVolumes(t *testing.T) {
	f := newFake(t)
	f.reply("ListVolumes", `volumes {name: "db" pool: "fast"}`)
	f.reply("ListPools", `pools {name: "fast"}`)
	f.see("/volumes", "", "!fast")
	f.reply("ListPools", `pools {name: "default"} pools {name: "fast" usable_free: 2147483648}`)
	f.see("/volumes", "", "- fast", "fast (2 GiB free)")

	f.reply("CreateVolume", `name: "db" pool: "fast" size: 1073741824`)
	f.see("/volumes", "do=create&name=db&size=1G&pool=fast", "Volume created", "!larger")
	f.called("CreateVolume", `name: "db" size: 1073741824 pool: "fast"`)
	f.reply("CreateVolume", `name: "db" pool: "fast" size: 3221225472`)
	f.see("/volumes", "do=create&name=db&size=3G&pool=fast", "larger than the free space of its pool")
}

func TestEmptyTrashSparesLaterVolumes(t *testing.T) {
	f := newFake(t)
	f.reply("ListVolumes", `volumes {id: 1 name: "a"} volumes {id: 2 name: "b"}`)
	page := f.see("/empty-trash", "", "Type “delete 2 volumes”").Body.String()
	form := "do=empty&typed=delete 2 volumes&contents=" + regexp.MustCompile(`name="contents" value="(\w+)"`).FindStringSubmatch(page)[1]

	f.reply("ListVolumes", `volumes {id: 2 name: "b"} volumes {id: 3 name: "a"}`)
	f.see("/empty-trash", form, "the trash has changed")
	f.called("DeleteVolume", "none")

	f.reply("ListVolumes", `volumes {id: 1 name: "a"} volumes {id: 2 name: "b"}`)
	f.see("/empty-trash", form, "Volumes deleted permanently")
	f.called("DeleteVolume", `deleted: "2" now: true`)
}

// TestTrashedNameIsAnotherID: the metaserver takes a number for both an id and a name.
func TestTrashedNameIsAnotherID(t *testing.T) {
	f := newFake(t)
	const named = `volumes {id: 9 name: "7" naa: "9999999999999999"} `
	const naa = "naa:37373737373737373737373737373737"
	f.reply("ListVolumes", named+`volumes {id: 7 name: "db" naa: "7777777777777777"}`)
	f.see("/confirm?loss=purge&id=7", "do=confirm&typed=db", "deleted permanently")
	f.called("DeleteVolume", `deleted: "`+naa+`" now: true`)
	f.see("/purge-volumes", "do=purge&volume=7&typed=delete 1 volume", "deleted permanently")
	f.called("DeleteVolume", `deleted: "`+naa+`" now: true`)
	f.see("/empty-trash", f.form("/empty-trash", "empty", "typed=delete 2 volumes"), "deleted permanently")
	f.called("DeleteVolume", `deleted: "`+naa+`" now: true`)
	f.see("/undelete-volumes", "do=undelete&volume=7&as-7=x", "Volumes restored")
	f.called("UndeleteVolume", `volume: "`+naa+`" new_name: "x"`)
	f.see("/trash", "do=undelete&id=7", "Volume restored")
	f.called("UndeleteVolume", `volume: "`+naa+`"`)

	f.reply("ListVolumes", named)
	f.see("/trash", "do=undelete&id=7", "not in the trash")
	f.called("UndeleteVolume", "none")
	f.see("/trash", "do=undelete&id=9", "Volume restored")
	f.called("UndeleteVolume", `volume: "9"`)
}

// TestSelectedVolumeIsBeingPurged: such a volume is still listed, but its name is free.
func TestSelectedVolumeIsBeingPurged(t *testing.T) {
	f := newFake(t)
	f.reply("ListVolumes", `volumes {id: 2 name: "db"} volumes {id: 1 name: "db" state: VOLUME_STATE_DELETING}`)
	f.see("/delete-volumes", "do=delete&volume=1&typed=delete 1 volume", "some of the selected volumes are gone")
	f.called("DeleteVolume", "none")
}
