package main

// operation is one thing that an administrator does. Its texts have these variables:
//
//	$NEW         a name that is new in each run
//	$LAST        the last volume of the site file
//	$TARGET      the iSCSI name of the host group group-0
//	$BACKUP      the id of the backup of the volumes db and log
//	$ID          the id of the volume in picked
//	$DIR         the cluster's directory
type operation struct {
	name string
	// before has commands that prepare each run.
	before string
	// The request for each interface that has the operation, as the method of site with the same name takes it.
	command, call, page, scrape string
	// picked is the volume that the page's form selects.
	picked string
	// want is a regular expression for the response, or for the output of the commands in check, if there are any.
	check, want string
	// refused means that the request has to fail, with an error that matches want.
	refused bool
}

const (
	newVolume = "volume create $NEW --size 8MiB\n"
	newClones = "volume clone db,log@first $NEW,$NEW-log\n"
	// newTarget has a name that requests can use without looking it up.
	newTarget = "target create iqn.2026-12.com.example:target-$NEW --host iqn.2026-12.com.example:$NEW\n"
	newUser   = "user create $NEW --role viewer\n"
)

var operations = []operation{
	{name: "status", command: "status", call: "Admin/ClusterStatus {}", page: "/", want: "(?i)healthy|alarms|warning"},
	{name: "pool show", command: "pool show default", call: `Admin/ShowPool {"name":"default"}`, page: "/pools", want: "default"},
	{name: "space", command: "cluster space", call: "Admin/ClusterSpace {}", page: "/space", want: "default"},
	{name: "top", command: "top --once", call: "Admin/ShowFigures {}", page: "/hosts", want: "online-0"},
	{name: "metrics", scrape: "/metrics", want: "ashlar_metaserver_repository_stored_bytes"},
	{name: "volume metrics", scrape: "/metrics/volumes", want: "ashlar_metaserver_volume_snapshot_bytes"},
	{name: "volume list", command: "volume list", call: "Admin/ListVolumes {}", page: "/volumes", want: "scale-000000"},
	{name: "volume show", command: "volume show $LAST", call: `Admin/ShowVolume {"name":"$LAST"}`, page: "/volume?name=$LAST", want: "store"},
	{name: "OpenAPI", page: "/openapi.json", want: "RestoreLive"},
	{name: "config show", command: "config show", want: "$LAST"},
	{name: "apply, no change", command: "apply $DIR/site.yaml", want: "Nothing to change"},
	{name: "apply, one change", before: "volume label $LAST team=$NEW", command: "apply $DIR/site.yaml", want: "Made 1 change"},
	{name: "apply, 10 reserved volumes", before: "apply $DIR/thin.yaml", command: "apply $DIR/reserved.yaml", want: "Made 10 changes"},
	{
		name: "create reserved", command: "volume create $NEW --size 8MiB --reserve",
		call: `Admin/CreateVolume {"name":"$NEW","size":8388608,"reserve":true}`, page: "/volumes do=create&name=$NEW&size=8MiB&reserve=true",
		check: "volume show $NEW -o json", want: `"reserved": true`,
	},
	{
		name: "reserve", before: newVolume, command: "volume set $NEW --reserve",
		call: `Admin/ReserveVolume {"name":"$NEW","reserve":true}`, page: "/volume do=reserve&name=$NEW&reserve=true",
		check: "volume show $NEW -o json", want: `"reserved": true`,
	},
	{name: "clone @latest", command: "volume clone db@latest $NEW", page: "/volume do=clone&name=db&base=first&clone=$NEW", check: "volume show $NEW", want: "Inherits from: +db@"},
	{
		name: "group clone", command: newClones,
		call:  `Admin/CloneVolumes {"clones":[{"volume":"db","snapshot":"first","name":"$NEW"},{"volume":"log","snapshot":"first","name":"$NEW-log"}]}`,
		check: "volume show $NEW-log", want: "log@first",
	},
	{
		name: "group rollback", before: newClones + "volume snapshot create $NEW,$NEW-log --name second", command: "volume rollback $NEW,$NEW-log --to second",
		call:  `Admin/RollbackVolumes {"volumes":[{"name":"$NEW","snapshot":"second"},{"name":"$NEW-log","snapshot":"second"}]}`,
		check: "volume show $NEW-log", want: "$NEW-log@second",
	},
	{
		name: "rollback to another volume", before: "volume clone db@first $NEW\nvolume snapshot create db --name $NEW", command: "volume rollback $NEW --to db@$NEW",
		call:  `Admin/RollbackVolumes {"volumes":[{"name":"$NEW","snapshot":"$NEW","snapshotVolume":"db"}]}`,
		check: "volume show $NEW", want: "db@$NEW",
	},
	{name: "schedules", command: "volume snapshot schedule", call: "Admin/ListSchedules {}", page: "/default-schedules", want: "store"},
	{name: "repository list", command: "repository list", call: "Admin/ListRepositories {}", page: "/repository?name=store", want: "store"},
	{name: "backup list", command: "backup list db", call: `Admin/ListBackups {"volume":"db"}`, page: "/backups?volume=db", want: "$BACKUP"},
	{name: "orphans list", command: "backup orphans list", call: "Admin/ListOrphanedBackups {}", page: "/backups", want: "gone-0"},
	{
		name: "orphans delete", before: newVolume + "backup create $NEW --wait\nvolume delete $NEW --now --with-snapshots",
		command: "backup orphans delete $NEW --yes --wait", check: "backup list $NEW -o json", want: `^\[\]`,
	},
	{
		name: "live restore", command: "backup restore db@latest --to $NEW --live",
		call:  `Admin/RestoreLive {"restore":{"backup":{"id":"$BACKUP","volume":"db"},"names":["$NEW"]}}`,
		page:  "/backup do=restore&repository=store&id=$BACKUP&volume=db&to=$NEW&live=on",
		check: "volume fill $NEW --wait\nvolume show $NEW", want: "Size: +8MiB",
	},
	{name: "live restore, until filled", command: "backup restore db@latest --to $NEW --live --wait", check: "volume show $NEW", want: "Size: +8MiB"},
	{
		name: "restore in place", before: newVolume, command: "backup restore db@latest --into $NEW",
		call:  `Admin/RestoreLive {"restore":{"backup":{"id":"$BACKUP","volume":"db"},"names":["$NEW"]},"inPlace":true}`,
		page:  "/confirm do=confirm&loss=restore&name=$NEW&typed=$NEW&repository=store&id=$BACKUP&volume=db",
		check: "volume fill $NEW --wait\nvolume snapshot list $NEW", want: "before-rollback",
	},
	{
		name: "user set", before: newUser, command: "user set $NEW --role operator", call: `Trust/SetUser {"name":"$NEW","role":"operator"}`,
		check: "user list", want: "$NEW +operator",
	},
	{name: "user rotate", before: newUser, command: "user rotate $NEW", call: `Trust/RotateToken {"name":"$NEW","overlapSeconds":60}`, want: `[\w-]{32}`},
	{
		name: "target script", command: "target script group-0 --system linux --host host-0-0",
		call: `Admin/ShowHostSecrets {"iqn":"$TARGET","host":"host-0-0"}`, page: "/script?iqn=$TARGET&system=linux&host=host-0-0", want: "host-0-0",
	},
	{name: "target script, QEMU", command: "target script group-0 --system qemu --host host-0-0", want: "file.lun=9"},
	{name: "choose volumes to map", page: "/add-volumes?iqn=$TARGET", want: `<span>db<`},
	{
		name: "map", before: newVolume + newTarget, command: "target map iqn.2026-12.com.example:target-$NEW $NEW",
		call: `Admin/MapVolumes {"iqn":"iqn.2026-12.com.example:target-$NEW","volumes":["$NEW"]}`,
		page: "/add-volumes do=map&iqn=iqn.2026-12.com.example:target-$NEW&volume=$ID", picked: "$NEW",
		check: "volume show $NEW", want: "target-$NEW",
	},
	{
		name: "map, refused", before: newTarget, command: "target map iqn.2026-12.com.example:target-$NEW $LAST",
		call: `Admin/MapVolumes {"iqn":"iqn.2026-12.com.example:target-$NEW","volumes":["$LAST"]}`,
		page: "/add-volumes do=map&iqn=iqn.2026-12.com.example:target-$NEW&volume=$ID", picked: "$LAST",
		refused: true, want: "another writer",
	},
	{
		name: "allow", command: "target allow group-0 --host iqn.2026-12.com.example:$NEW",
		call:  `Admin/AllowHosts {"iqn":"$TARGET","hosts":[{"initiator":"iqn.2026-12.com.example:$NEW"}]}`,
		page:  "/add-hosts do=allow&iqn=$TARGET&typed-hosts=iqn.2026-12.com.example:$NEW",
		check: "target show group-0", want: "$NEW",
	},
	{
		name: "unmap", before: newVolume + newTarget + "target map iqn.2026-12.com.example:target-$NEW $NEW --lun 0",
		command: "target unmap iqn.2026-12.com.example:target-$NEW $NEW",
		call:    `Admin/UnmapLUN {"iqn":"iqn.2026-12.com.example:target-$NEW","lun":0}`,
		page:    "/confirm do=confirm&loss=unmap&iqn=iqn.2026-12.com.example:target-$NEW&name=$NEW&typed=$NEW",
		check:   "volume show $NEW -o json", want: `"mapped_to": \[\]`,
	},
	{
		name: "bind", before: newVolume, command: "volume bind $NEW --to iqn.2026-12.com.example:$NEW",
		call:  `Admin/BindVolume {"volume":"$NEW","host":"$NEW","initiator":"iqn.2026-12.com.example:$NEW"}`,
		check: "volume show $NEW", want: "Bound to: .*$NEW",
	},
	{
		name: "set a default schedule", command: "volume snapshot default-schedule --selector team=t1,!$NEW --every 1w --keep 4w",
		call:  `Admin/SetSchedule {"selector":{"labels":"team=t1,!$NEW"},"everySeconds":604800,"keep":"4w"}`,
		page:  "/default-schedules do=schedule&selector=team%3Dt1,!$NEW&every=1w&keep=4w",
		check: "volume snapshot default-schedule", want: "$NEW",
	},
}
