// Package console serves the pages of a cluster to browsers, and the calls of package door to programs.
//
//	browser ── cookie ──► pages ─┐                        the visitor's token
//	program ── token ───► door ──┴──────────────────────────────────────────► active metaserver, which judges
//	                     history ◄── every 2 s: figures ── the console's own token or certificate
//
// Rules:
//
//  1. A page or a call uses the visitor's rights only. The console's own credentials fetch figures and the authority.
//  2. The console keeps no sessions. The cookie has a token that a metaserver has made, so any console takes it.
//  3. Tokens and passwords go to metaservers over TLS only, and only to those with the cluster's authority.
//  4. Off loopback the console speaks HTTPS, and takes no visitor without a token unless it is told to.
//  5. Every page works without its script. The script fetches the page again and takes over the parts with data-live.
//  6. A request body is read only after its caller is authenticated. The exception is the sign-in form, which is small.
//  7. Templates and changes write addresses from the root (href="/volumes"). They are made relative on the way out.
//
// The files:
//
//	command.go console.go certificate.go   the command; listener, routes and guards; HTTPS
//	renew.go                               reloading of the certificate
//	visit.go text.go                       one request, from the cookie to the template; the functions of templates
//	address.go cookie.go                   addresses below a path prefix; the cookie, and links from other sites
//	overview.go cluster.go hosts.go        the pages that show the cluster
//	volumes.go volume.go                   all volumes and the trash; one volume
//	export.go confirm.go                   the way of a volume to a host; the changes that destroy data
//	users.go                               sign-in, users, the audit log
//	pages/ static/                         templates; the style sheet and the script
package console
