// Package console serves the web console to browsers, and the HTTP API of package adminapi to programs. It imports no
// code of the command line.
//
//	browser ── cookie ──► pages ────┐                     the visitor's token
//	program ── token ───► HTTP API ─┴───────────────────────────────────────► active metaserver, which authorizes
//	                      history ◄── statistics ── the console's own token or certificate
//
// Rules:
//
//  1. A page or a call has only the visitor's rights. The console uses its own credentials to fetch statistics
//     and the cluster's certificate authority. They may be a metaserver's certificate, which permits everything,
//     so visitors have a separate client whose identity holds no credentials.
//  2. The console keeps no sessions. The cookie holds a token that a metaserver issued, so any console accepts it.
//  3. Tokens and passwords are sent only over TLS, and only to metaservers with a certificate of the cluster's authority.
//     An authority that a rotation has replaced is no longer trusted.
//  4. On an address other than loopback, the console serves HTTPS and requires a token, unless Options.Anonymous is set.
//  5. Every page works without JavaScript. The script refetches the page and replaces the parts marked data-live. It
//     converts each time element from UTC to local time.
//  6. A request body is read only after its caller is authenticated. The exception is the sign-in form, which is small.
//  7. Templates and actions write addresses from the root (href="/volumes"). They are made relative in the response.
//  8. A page works with a metaserver of the previous release, and says what that one does not have.
//  9. The secrets of a notification channel never appear in a page or a URL. Nor do those of a backup repository or another
//     SAN, except for a new key in the form that creates the repository. Generated CHAP secrets appear only in a script.
//  10. The history holds the statistics of all volumes. A visitor with a prefix gets only the series of a volume that
//     the metaserver has shown them.
//  11. A request that waits, for its client or for the cluster, holds nothing that other requests need.
//  12. A form that is sent twice has one effect. Its calls have a request name, which the metaservers remember.
//  13. A form applies only to what it has shown. The metaserver checks the ids of its volumes, and the action its version.
//  14. A refused form returns with its error and its entries, except for secrets and confirmations.
//
// The files:
//
//	console.go certificate.go         listener, routes and guards; the HTTPS certificate and its reloading
//	connections.go                    the limits on connections
//	authority.go                      the client for visitors' tokens, and the authority that it trusts
//	visit.go template.go              one request, from the cookie to the template; template functions
//	forms.go submit.go version.go     what all forms share: hidden fields and refusals; one effect; the state that they show
//	errors.go controls.go             errors in the console's words; the controls that stand for commands
//	address.go cookie.go              addresses below a path prefix; the cookie, and links from other sites
//	sections.go                       the menu: the sections, their tabs, and who sees them
//	overview.go summary.go            the overview; its figures and its gauge
//	incidents.go prose.go             incidents; the commands, times and disks in the metaserver's texts
//	incident_history.go               the list of ongoing and past incidents
//	hosts.go hosts_page.go            hosts and their paths; their page, with sessions and refused logins
//	gateways.go                       gateways
//	disks.go cluster.go               disks and their names; the diagram's page, and the charts of a disk or gateway
//	drives.go                         the health of drives; the devices that are not disks
//	disk_add.go disk_remove.go        adding and replacing a disk; removing one
//	disk_scrub.go                     the state of a disk's scrub, and starting one
//	machines.go                       all machines, one machine, and adding one
//	maintenance.go                    whether a machine can be stopped; its maintenance and its drain
//	upgrade.go shutdown.go            the rolling upgrade; the shutdown of the cluster
//	events.go notifications.go        the cluster's history; the receivers of its alarms
//	report.go                         the download of the archive for support
//	remedy.go                         buttons for the actions of incidents and notes
//	volumes.go trash.go volume*.go    all volumes; the trash; one volume, its actions and their forms
//	fill.go move_in.go                fills, their repairs and those in place; the LUNs of another SAN
//	picks.go selection.go             the selection in a list; a snapshot or the deletion of several volumes
//	schedule_*.go                     a schedule in words and in a form
//	bind.go targets.go                binding a volume to a host; the other targets, which are host groups
//	group_*.go script.go              adding hosts and volumes to a group; the script for its hosts
//	candidates.go                     the hosts that a form offers, and names for them
//	reservation.go                    the reservation of a volume, and clearing it
//	confirm.go remove.go              the actions that destroy a volume's data; those that remove something else
//	backups.go repositories.go        backups, jobs and workers; adding and changing repositories
//	standby.go                        standby volumes
//	pools.go                          pools and their replica counts
//	salvage.go                        the plan of a salvage, its progress, and accepting its volumes
//	users.go audit.go                 sign-in and users; the audit log in words
//	history.go                        statistics over time, in memory
//	chart.go diagram.go               geometry of the charts and of the cluster diagram, which templates turn into SVG
//	host_names.go                     short names for the diagram
//	pages/ static/                    templates; the style sheet and the script
package console
