package verb

import (
	"github.com/spf13/cobra"

	"github.com/ashlar-storage/ashlar/cmd/ashlar/internal/complete"
)

// aliases are other names of commands.
var aliases = map[string][]string{"list": {"ls"}, "rename": {"mv"}, "delete": {"rm", "remove"}, "remove": {"rm", "delete"}, "show": {"info"}}

// synonyms has the words of other tools for each command. The help proposes the command for them.
var synonyms = map[string][]string{
	"create": {"add", "new", "make", "import"},
	"delete": {"destroy", "del", "erase"},
	"remove": {"destroy", "del", "forget"},
	"list":   {"get", "all", "show", "info", "describe"},
	"show":   {"get", "describe", "status", "stat"},
	"status": {"health", "info", "show", "list", "get"},
	"resize": {"extend", "expand", "grow", "reduce", "shrink"},
	"bind":   {"attach", "connect", "map", "allow"},
	"unbind": {"detach", "disconnect", "unmap", "unexport", "deny"},
	"map":    {"attach", "add", "export"},
	"unmap":  {"detach", "unexport"},
	"allow":  {"grant", "acl", "chap"},
	"deny":   {"revoke", "disallow"},
	"drain":  {"evacuate", "evict", "out"},
	"verify": {"compare", "check"},
	"finish": {"finalize", "complete", "end"},

	"clone":    {"copy", "cp", "duplicate"},
	"rollback": {"revert", "restore", "undo"},
	"undelete": {"restore", "recover", "undo", "unremove"},
	"token":    {"add", "invite", "create"},
	"purge":    {"wipe", "empty", "trim"},
}

// examples are shown by --help of the commands that change something.
var examples = map[string]string{
	"volume create":   "  ashlar volume create vm-1 --size 100G\n  ashlar volume create golden --from debian.qcow2",
	"volume clone":    "  ashlar volume clone golden@v1 vm-1",
	"volume rollback": "  ashlar volume rollback vm-1 --to before-upgrade",
	"volume flatten":  "  ashlar volume flatten vm-1 --wait",
	"volume resize":   "  ashlar volume resize vm-1 --size 1.5T",
	"volume rename":   "  ashlar volume rename vm-1 web-1",
	"volume stats":    "  ashlar volume stats\n  ashlar volume stats vm-1",
	"volume accept":   "  ashlar volume accept shared-1",
	"volume delete":   "  ashlar volume delete vm-1\n  ashlar volume delete vm-1 --now",
	"volume bind":     "  ashlar volume bind vm-1 --to iqn.1991-05.com.microsoft:host-1",
	"volume unbind":   "  ashlar volume unbind vm-1",
	"target create":   "  ashlar target create iqn.2026-12.com.example:vm-1",
	"target delete":   "  ashlar target delete iqn.2026-12.com.example:vm-1",
	"target map":      "  ashlar target map iqn.2026-12.com.example:vm-1 --lun 0 --volume vm-1",
	"target unmap":    "  ashlar target unmap iqn.2026-12.com.example:vm-1 --lun 0",
	"target allow": "  ashlar target allow iqn.2026-12.com.example:vm-1 --initiator iqn.1991-05.com.microsoft:host-1\n" +
		"  ashlar target allow iqn.2026-12.com.example:vm-1 --initiator '*' --chap-user vm-1 --chap-secret-file secret.txt",
	"target deny":          "  ashlar target deny iqn.2026-12.com.example:vm-1 --initiator iqn.1991-05.com.microsoft:host-1",
	"target redirect":      "  ashlar target redirect iqn.2026-12.com.example:vm-1 --to 10.0.0.2:3260",
	"upgrade finish":       "  ashlar cluster upgrade finish",
	"cluster backup":       "  ashlar cluster backup records-$(date +%F).gz",
	"cluster restore":      "  ashlar cluster restore records-2026-12-22.gz",
	"chunkserver drain":    "  ashlar chunkserver drain 3\n  ashlar chunkserver drain 3 --cancel",
	"chunkserver remove":   "  ashlar chunkserver remove 3",
	"chunkserver scrub":    "  ashlar chunkserver scrub --all",
	"gateway remove":       "  ashlar gateway remove gateway-2",
	"volume undelete":      "  ashlar volume undelete vm-1\n  ashlar volume undelete 17 --as vm-1-old",
	"volume purge":         "  ashlar volume purge vm-1",
	"copyset replace-peer": "  ashlar copyset replace-peer 7 --peer 21",

	"snapshot create": "  ashlar volume snapshot create vm-1 --name before-upgrade\n  ashlar volume snapshot create db,db-log --name monday",
	"snapshot delete": "  ashlar volume snapshot delete vm-1@before-upgrade\n  ashlar volume snapshot delete db,db-log@monday",
	"snapshot schedule": "  ashlar volume snapshot schedule db,db-log --every 1h --keep 24h,7d,4w\n  ashlar volume snapshot schedule db,db-log --off\n" +
		"  ashlar volume snapshot schedule",
	"volume diff":   "  ashlar volume diff vm-1 --from monday --to tuesday",
	"volume export": "  ashlar volume export vm-1@monday vm-1.raw\n  ashlar volume export vm-1@monday - | zstd > vm-1.raw.zst",

	"cluster init":      "  ashlar cluster init --config /etc/ashlar/metaserver.yaml",
	"cluster set":       "  ashlar cluster set access closed\n  ashlar cluster set encrypt-data on",
	"cluster settings":  "  ashlar cluster settings",
	"cluster rotate-ca": "  ashlar cluster rotate-ca",
	"cluster audit":     "  ashlar cluster audit --since 7d --by anna",
	"machine token":     "  ashlar machine token --roles chunkserver,gateway",
	"machine join":      "  ashlar machine join - < token.txt\n  ashlar machine token --roles gateway | ssh root@machine-31 ashlar machine join -",
	"machine remove":    "  ashlar machine remove machine-21",
	"user create":       "  ashlar user create anna --role operator --expires 30d",
	"user password":     "  ashlar user password anna --password-file password.txt",
	"cluster tasks":     "  ashlar cluster tasks",
	"user remove":       "  ashlar user remove anna",
	"context add":       "  ashlar context add production - < token.txt",
	"context use":       "  ashlar context use production",
	"context remove":    "  ashlar context remove production",
}

// ease adds examples to the subcommands of a group, and lets the shell complete their arguments.
func ease(group string, leaves []*cobra.Command) {
	for _, l := range leaves {
		l.Example, l.SuggestFor = examples[group+" "+l.Name()], synonyms[l.Name()]
		complete.AddCompletion(l, dial)
	}
}
