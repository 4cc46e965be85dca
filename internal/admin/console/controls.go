package console

import (
	"regexp"
	"slices"
	"strings"
)

// controls says where the console has what a command does. A key includes the flags that change what the command does.
var controls = map[string]string{
	"status":                           "the overview",
	"cluster status":                   "the overview",
	"cluster space":                    "the page Space",
	"cluster tasks":                    "the page Tasks",
	"cluster events":                   "the page Events",
	"cluster notify list":              "the page Notifications",
	"cluster notify remove":            "“Remove” on the page Notifications",
	"cluster upgrade status":           "the page Upgrade",
	"cluster upgrade finish":           "the page Upgrade",
	"volume list":                      "the page Volumes",
	"volume list --deleted":            "the page Trash",
	"volume show":                      "the volume's page",
	"volume bind":                      "“Bind to a host” on the volume's page",
	"volume unbind":                    "“Unbind” on the volume's page",
	"volume delete":                    "“Delete” on the volume's page",
	"volume resize":                    "“Resize” on the volume's page",
	"volume flatten":                   "“Flatten” on the volume's page",
	"volume flatten --wait":            "the page Tasks",
	"volume move":                      "“Move” on the volume's page",
	"volume move --wait":               "the volume's page",
	"volume move --cancel":             "“Cancel the move” on the volume's page",
	"volume fill":                      "“Details and repairs” on the volume's page",
	"volume reservation show":          "the volume's page",
	"volume purge":                     "the page Trash",
	"volume undelete":                  "the page Trash",
	"volume snapshot list":             "the volume's page",
	"volume snapshot delete":           "“Delete” in the snapshot's row",
	"volume snapshot schedule":         "“Schedule” on the volume's page",
	"volume snapshot schedule --off":   "“Schedule” on the volume's page",
	"volume snapshot default-schedule": "the page Default schedules",
	"target list":                      "the page Host groups",
	"target show":                      "the host group's page",
	"target create":                    "“New host group”",
	"target allow":                     "“Add hosts” on the host group's page",
	"target deny":                      "“Remove” on the host group's page",
	"target unmap":                     "“Unmap” on the volume's page",
	"session list":                     "the page Hosts",
	"gateway list":                     "the page Gateways",
	"machine list":                     "the page Machines",
	"machine remove":                   "the machine's page",
	"disk list":                        "the page Disks",
	"chunkserver list":                 "the page Disks",
	"pool list":                        "the page Pools",
	"pool set":                         "“Change or delete” on the page Pools",
	"pool delete":                      "“Change or delete” on the page Pools",
	"user list":                        "the page Users",
	"user remove":                      "“Remove” in the user's row",
	"repository list":                  "the page Backups",
	"repository add":                   "the page Backups",
	"backup list":                      "the page Backups",
	"backup jobs":                      "the page Jobs",
	"backup cancel":                    "the page Jobs",
	"standby list":                     "the page Standbys",
}

// operandFlags only name what a command applies to.
var operandFlags = []string{"--lun", "--from", "--host", "--initiator", "--pool", "--size", "--repository"}

// advisedCommand matches a quoted text, which may be a user's, or else an advised command up to the end of its clause.
var advisedCommand = regexp.MustCompile(`"(?:[^"\\]|\\.)*"|(\(|see:? |with )ashlar ([a-z]+(?: [^\s(),;]*[^\s(),;.:])*)([(),;.:]|$)`)

// linkError matches the error of a request to a disk, with the details for the logs.
var linkError = regexp.MustCompile(`chunkclient: .*`)

// forConsole rewords a text of the metaserver. It names a page or a control in place of a command that has one.
func forConsole(message string) string {
	message = linkError.ReplaceAllString(message, "a request to a disk has failed")
	return advisedCommand.ReplaceAllStringFunc(message, func(match string) string {
		parts := advisedCommand.FindStringSubmatch(match)
		control := controlOf(strings.Fields(parts[2]))
		if control == "" {
			return match
		}
		if parts[1] == "(" {
			control = "see " + control
		}
		return parts[1] + control + parts[3]
	})
}

// controlOf returns the entry of controls for the words of a command, or "". It leaves alone a command that the sentence
// continues after.
func controlOf(words []string) string {
	const operandsMax = 2
	flags := ""
	var plain []string
	for i, word := range words {
		switch {
		case slices.Contains(operandFlags, word), i > 0 && slices.Contains(operandFlags, words[i-1]):
		case strings.HasPrefix(word, "--"):
			flags += " " + word
		default:
			plain = append(plain, word)
		}
	}
	for n := len(plain); n > 0 && len(plain)-n <= operandsMax; n-- {
		if control := controls[strings.Join(plain[:n], " ")+flags]; control != "" {
			return control
		}
	}
	return ""
}
