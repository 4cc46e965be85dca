package console

import (
	"context"
	"crypto/tls"
	"embed"
	"errors"
	"fmt"
	"html/template"
	"net"
	"net/http"
	"net/url"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/configs"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/network"
	"github.com/ashlar-storage/ashlar/internal/base/wait"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

//go:embed pages static
var files embed.FS

// watchEvery is the time between two looks at the cluster's certificate authority.
const watchEvery = 5 * time.Second

// contentSecurityPolicy allows only the console's own scripts and styles, and forbids scripts to turn strings into
// markup.
const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; form-action 'self'; " +
	"base-uri 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"

// Options configure a Console.
type Options struct {
	// Listen is HOST:PORT.
	Listen      string
	Metaservers []string
	// Stored adds the metaservers in the directory of Identity, and follows their changes.
	Stored bool
	// Identity is used to fetch statistics and the cluster's certificate authority, and never for a visitor. It may
	// be nil unless the cluster is closed.
	Identity *trust.Identity
	// CertFile and KeyFile enable HTTPS. Without them, a console that does not listen on loopback keeps a self-signed
	// certificate in Dir.
	CertFile, KeyFile, Dir string
	// Anonymous admits visitors without a token. For plain HTTP on loopback, it is implied for the console's own
	// user and root.
	Anonymous bool
	// LoopbackCalls names the admin calls that the metaservers of "ashlar dev" also permit without a token. It only decides
	// which forms are shown.
	LoopbackCalls []string
	// OutageRemedy replaces the advice for installed machines when no metaserver is active. "ashlar dev" sets it.
	OutageRemedy func() action.Remedy
}

// Console is a web console.
type Console struct {
	o        Options
	listener net.Listener
	// ownUserOnly restricts Options.Anonymous, where that is only implied.
	ownUserOnly bool
	// keys is nil with HTTP.
	keys    *keyPair
	pages   map[string]*template.Template
	history statsHistory
	// own uses the console's credentials, and open uses none. signed carries visitors' tokens; it is nil until the
	// cluster's certificate authority is known.
	own, open *metaclient.Client
	signed    atomic.Pointer[pinnedClient]
	// anonymous is the identity of open. It only verifies the metaservers.
	anonymous *trust.Identity
	// statsError is a string that explains why the charts get no statistics, or is empty.
	statsError atomic.Value
	// outage is nil unless the cluster has no quorum.
	outage atomic.Pointer[metav1.Incident]
}

// Listen creates a console and opens its port. The caller must then call Run.
func Listen(o Options) (*Console, error) {
	if err := configs.Listen("--listen", o.Listen); err != nil {
		return nil, err
	}
	host, _, _ := net.SplitHostPort(o.Listen)
	implied := !o.Anonymous && network.IsLoopback(host) && o.CertFile == ""
	o.Anonymous = o.Anonymous || implied
	c := &Console{o: o, ownUserOnly: implied, pages: parsePages()}
	c.statsError.Store("")
	var err error
	if !network.IsLoopback(host) || o.CertFile != "" || o.KeyFile != "" {
		if c.keys, err = o.certificate(host); err != nil {
			return nil, err
		}
	}
	if c.own, err = metaclient.Dial(o.Metaservers, metaclient.Options{Identity: o.Identity, Stored: o.Stored}); err != nil {
		return nil, err
	}
	if c.anonymous, err = o.Identity.Anonymous(); err != nil {
		return nil, err
	}
	if c.open, err = metaclient.Dial(o.Metaservers, metaclient.Options{Identity: c.anonymous, Stored: o.Stored}); err != nil {
		return nil, err
	}
	if c.listener, err = network.Listen(o.Listen); err != nil {
		return nil, err
	}
	if c.keys != nil {
		c.listener = tls.NewListener(c.listener, &tls.Config{GetCertificate: c.keys.get})
	}
	return c, nil
}

// URL returns the address for a browser.
func (c *Console) URL() string {
	u := url.URL{Scheme: "http", Host: c.listener.Addr().String(), Path: "/"}
	_, port, _ := net.SplitHostPort(u.Host)
	if configs.Wildcard(u.Host) {
		u.Host = net.JoinHostPort("localhost", port)
	}
	if c.keys != nil {
		u.Scheme = "https"
	}
	return u.String()
}

// Run serves until ctx is done.
func (c *Console) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	server := &http.Server{
		Handler:           adminapi.WithTimeout(c.guard(http.NewCrossOriginProtection().Handler(c.routes()))),
		BaseContext:       func(net.Listener) context.Context { return ctx },
		ConnContext:       c.markStranger,
		ConnState:         newConnections(connectionsMax, connectionsPerAddressMax).track,
		ReadHeaderTimeout: 10 * time.Second, ReadTimeout: 30 * time.Second, WriteTimeout: 2 * actionTimeout, IdleTimeout: time.Minute,
		MaxHeaderBytes: 32 << 10,
		ErrorLog:       zap.NewStdLog(zap.NewNop()), // every browser that distrusts the certificate would log a line
	}
	var wg sync.WaitGroup
	wg.Go(func() { c.sample(ctx) })
	wg.Go(func() { c.watch(ctx) })
	wg.Go(func() {
		<-ctx.Done()
		_ = server.Close() // no data can be lost
	})
	err := server.Serve(c.listener)
	cancel()
	wg.Wait()
	_ = c.own.Close()
	_ = c.open.Close() // no data can be lost
	if signed := c.signed.Load(); signed != nil {
		_ = signed.Close()
	}
	if errors.Is(err, http.ErrServerClosed) {
		return nil
	}
	return err
}

// sample adds statistics to the history until ctx is done.
func (c *Console) sample(ctx context.Context) {
	tick := time.NewTicker(sampleEvery)
	defer tick.Stop()
	for now := time.Now(); ; {
		ask, cancel := context.WithTimeout(ctx, sampleEvery)
		r, err := c.own.Admin().ShowFigures(ask, &metav1.ShowFiguresRequest{})
		switch status.Code(err) {
		case codes.OK:
			c.history.Add(r, now)
			c.statsError.Store("")
		case codes.Unauthenticated, codes.PermissionDenied:
			c.statsError.Store("The console has no valid token of its own, so the charts are not updated. Start it with a viewer's context (--context).")
		}
		cancel()
		c.updateOutage(ctx, err)
		select {
		case <-ctx.Done():
			return
		case now = <-tick.C:
		}
	}
}

// watch follows the cluster's certificate authority until ctx is done.
func (c *Console) watch(ctx context.Context) {
	for {
		ask, cancel := context.WithTimeout(ctx, 2*pageTimeout)
		c.followAuthority(ask)
		cancel()
		if wait.Sleep(ctx, watchEvery) != nil {
			return
		}
	}
}

// strangerKey marks the context of a connection whose visitor has to sign in despite Options.Anonymous.
type strangerKey struct{}

// markStranger marks the connection of another user. The metaservers cannot tell, because they see only the console's.
func (c *Console) markStranger(ctx context.Context, nc net.Conn) context.Context {
	if c.ownUserOnly && !network.FromOwnUser(nc) {
		return context.WithValue(ctx, strangerKey{}, true)
	}
	return ctx
}

// admitsAnonymous reports whether the visitor of a request needs no token.
func (c *Console) admitsAnonymous(ctx context.Context) bool {
	return c.o.Anonymous && ctx.Value(strangerKey{}) == nil
}

// connect is an adminapi.ConnectFunc.
func (c *Console) connect(ctx context.Context, secret string) (context.Context, grpc.ClientConnInterface, error) {
	if secret == "" && c.admitsAnonymous(ctx) {
		c.open.Learn(c.own.Addresses())
		return ctx, c.open.Conn(), nil
	}
	if secret == "" {
		return nil, nil, status.Error(codes.Unauthenticated, "this console requires authentication: send a token from ashlar user create")
	}
	client, err := c.trusted(ctx)
	if err != nil {
		return nil, nil, err
	}
	return trust.WithToken(ctx, secret), client.Conn(), nil
}

// guard sets the headers common to all responses. Over plain HTTP it rejects a Host other than loopback, to prevent
// DNS rebinding.
func (c *Console) guard(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		for name, value := range map[string]string{
			"Content-Security-Policy": contentSecurityPolicy, "X-Content-Type-Options": "nosniff", "Referrer-Policy": "same-origin", "Cache-Control": "no-store",
		} {
			w.Header().Set(name, value)
		}
		if c.keys == nil && !network.IsLoopback((&url.URL{Host: r.Host}).Hostname()) {
			http.Error(w, "This console is only available at "+c.URL()+". To serve other machines, start it with --listen.", http.StatusMisdirectedRequest)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// allPages has each page by its path.
var allPages = map[string]page{
	"/{$}":     {name: "overview", show: overview},
	"/volumes": {name: "volumes", show: volumes, actions: actions{"create": createVolume}},
	"/volume": {name: "volume", show: volume, actions: actions{
		"resize": resize, "rename": rename, "snapshot": snapshot, "clone": clone, "flatten": flatten, "limit": setLimit,
		"reserve":  reserveVolume,
		"schedule": setSchedule, "unschedule": stopSchedule, "backup": backUp, "label": setLabel, "unlabel": removeLabel,
	}},
	"/move":     {name: "move", show: movePage, actions: actions{"move": startMove, "cancel": cancelMove}},
	"/fill":     {name: "fill", show: fillPage, actions: actions{"access": changeFillAccess, "resume": resumeFill}},
	"/move-in":  {name: "move-in", show: moveInPage, actions: actions{"scan": scanSAN, "create": createFromSAN, "release": releaseSAN}},
	"/bind":     {name: "bind", show: bindPage, actions: actions{"bind": bind}},
	"/export":   {name: "bind", show: bindPage, actions: actions{"bind": bind}}, // its released address
	"/targets":  {name: "targets", show: targetsPage, actions: actions{"create": createTarget}},
	"/target":   {name: "target", show: targetPage, actions: actions{"map": mapVolume, "allow": allowHost, "rename": renameHost}},
	"/remove":   {name: "remove", show: removePage, actions: actions{"remove": remove}},
	"/machines": {name: "machines", show: machinesPage, actions: actions{"invite": inviteMachine}},
	"/machine": {name: "machine", show: machinePage, actions: actions{
		"maintenance": startMaintenance, "end-maintenance": endMaintenance, "drain": drainMachine, "cancel-drain": cancelMachineDrain,
	}},
	"/upgrade": {name: "upgrade", show: upgradePage, actions: actions{
		"start": startUpgrade, "pause": pauseUpgrade, "resume": resumeUpgrade, "cancel": cancelUpgrade, "finish": finishUpgrade,
	}},
	"/notifications": {name: "notifications", show: notificationsPage, actions: actions{"webhook": addWebhook, "email": addEmail, "test": testChannel}},

	"/snapshot-volumes": {name: "snapshot-volumes", show: snapshotSelectionPage, actions: actions{"snapshot": snapshotSelection}},
	"/delete-volumes":   {name: "delete-volumes", show: deleteSelectionPage, actions: actions{"delete": deleteSelection}},
	"/undelete-volumes": {name: "undelete-volumes", show: undeleteSelectionPage, actions: actions{"undelete": undeleteSelection}},
	"/purge-volumes":    {name: "purge-volumes", show: purgeSelectionPage, actions: actions{"purge": purgeSelection}},
	"/empty-trash":      {name: "empty-trash", show: emptyTrashPage, actions: actions{"empty": emptyTrash}},

	"/add-hosts":   {name: "add-hosts", show: addHostsPage, actions: actions{"allow": allowHosts, "refresh": showAgain}},
	"/add-volumes": {name: "add-volumes", show: addVolumesPage, actions: actions{"map": mapVolumes}},
	"/script":      {name: "script", show: scriptPage, download: sendScript},

	"/backups":        {name: "backups", show: backupsPage},
	"/scan":           {name: "scan", show: scanPage, slow: true},
	"/backup":         {name: "backup", show: backupPage, actions: actions{"restore": restoreBackup, "verify": verifyBackup}, slow: true},
	"/jobs":           {name: "jobs", show: jobsPage},
	"/cancel-job":     {name: "cancel-job", show: cancelJobPage, actions: actions{"cancel": cancelJob}},
	"/add-repository": {name: "add-repository", show: addRepositoryPage, actions: actions{"add": addRepository}},
	"/repository":     {name: "repository", show: repositoryPage, actions: actions{"update": updateRepository, "prune": pruneRepository}},
	"/standby":        {name: "standby", show: standbyPage, actions: actions{"create": createStandby}},
	"/test-standby":   {name: "test-standby", show: standbyStepPage, actions: actions{"test": testStandby}},
	"/promote":        {name: "promote", show: standbyStepPage, actions: actions{"promote": promoteStandby}},

	"/default-schedules": {name: "default-schedules", show: defaultSchedulesPage, actions: actions{"schedule": setDefaultSchedule}},

	"/add-disk":     {name: "add-disk", show: addDiskPage, actions: actions{"add": addDisk}},
	"/replace-disk": {name: "replace-disk", show: replaceDiskPage},
	"/disk-removal": {name: "disk-removal", show: diskRemovalPage, actions: actions{"cancel": cancelDiskRemoval}},

	"/shutdown":  {name: "shutdown", show: shutdownPage, actions: actions{"shutdown": shutDown, "cancel": cancelShutdown}},
	"/report":    {name: "report", show: reportPage, download: sendReport},
	"/incidents": {name: "incidents", show: incidentsPage},
	"/events":    {name: "events", show: eventsPage},
	"/alarms":    {name: "events", show: alarmEventsPage},
	"/connect":   {name: "connect", show: connectPage},
	"/confirm":   {name: "confirm", show: confirmation, actions: actions{"confirm": confirm}},
	"/trash":     {name: "trash", show: trash, actions: actions{"undelete": undelete}},
	"/hosts":     {name: "hosts", show: hostsPage},
	"/cluster":   {name: "cluster", show: cluster, actions: actions{"drain": drain}}, // a released address of the action
	"/disks":     {name: "disks", show: disksPage, actions: actions{"drain": drain}},
	"/gateways":  {name: "gateways", show: gatewaysPage},
	"/pools":     {name: "pools", show: poolsPage, actions: actions{"create": createPool, "set": setPool, "delete": deletePool}},
	"/space":     {name: "space", show: spacePage},
	"/salvage":   {name: "salvage", show: salvagePage, actions: actions{"apply": applySalvage, "accept": acceptSalvaged}},
	"/charts":    {name: "charts", show: chartsPage, actions: actions{"scrub": startScrub}},
	"/work":      {name: "work", show: tasksPage},
	"/users":     {name: "users", show: users, actions: actions{"create": createUser, "renew": renewUser}},
	"/audit":     {name: "audit", show: audit},
	"/account":   {name: "account", show: account, actions: actions{"password": setPassword, "sign-out": signOut}},
	"/link":      {name: "link", show: link, public: true},
	"/sign-in":   {name: "sign-in", show: signInPage, actions: actions{"password": signIn, "token": signIn}, public: true},
}

func (c *Console) routes() http.Handler {
	mux := http.NewServeMux()
	for path, p := range allPages {
		mux.HandleFunc("GET "+path, c.serve(p))
		if p.actions != nil || p.download != nil {
			mux.HandleFunc("POST "+path, c.serve(p))
		}
	}
	mux.HandleFunc("GET /", c.serve(page{name: "trouble", show: missing, public: true}))
	mux.Handle("GET /static/{file}", http.FileServerFS(files))
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "ok") })
	mux.HandleFunc("GET "+adminapi.OpenAPIPath, adminapi.ServeOpenAPI)
	calls := adminapi.NewHandler(c.connect)
	for _, service := range adminapi.Services {
		mux.Handle("POST /"+service+"/", calls)
	}
	return mux
}
