# node.pl PORT NAME ROOT [LIBRARIES] - a node of Proxmox VE, reduced to its storage layer. Run it with "perl -T".
# It connects to the test at PORT, and gets one call per line: a JSON array with the name of a function of PVE::Storage or
# of %CALLS, and its arguments. It replies with {"result": […], "error": "…", "warnings": "…"}.
# The plugin keeps its files below ROOT. LIBRARIES is a directory with Proxmox's own modules, to use instead of standin.pl.
use strict;
use warnings;

use File::Basename qw(dirname);
use IO::Socket::INET;
use JSON::PP ();

my ($port, $node, $root, $libraries) = map { /(.*)/s } @ARGV;
my ($here) = dirname($0) =~ /(.*)/s;
my (%files, %guests);

# The cluster file system and the services around it are replaced in both cases.
package PVE::Cluster {
    use Exporter 'import';
    our @EXPORT_OK = qw(cfs_register_file cfs_read_file cfs_write_file cfs_lock_file);
    sub cfs_register_file { $files{ $_[0] } = { parse => $_[1], write => $_[2], text => '' } }
    sub cfs_read_file     { return $files{ $_[0] }{parse}->($_[0], $files{ $_[0] }{text}) }
    sub cfs_write_file    { $files{ $_[0] }{text} = $files{ $_[0] }{write}->(@_) }
    sub cfs_lock_file     { my (undef, undef, $f, @args) = @_; return scalar eval { $f->(@args) } }
    sub cfs_lock_storage  { return cfs_lock_file(@_) }
    sub get_vmlist        { return { ids => { map { $_ => { node => $guests{$_}, type => 'qemu' } } keys %guests } } }
}
sub PVE::AccessControl::remove_storage_access { }
$INC{"PVE/$_.pm"} = $0 for qw(Cluster DataCenterConfig RPCEnvironment SSHInfo Systemd RADOS APIClient/LWP GuestImport/OVF);

if ($libraries) {
    $ENV{PATH} = '/usr/sbin:/usr/bin:/sbin:/bin';    # as its daemons do
    unshift @INC, $libraries;
    require PVE::Storage::Plugin;
} else {
    require "$here/standin.pl";
}
{
    no warnings qw(once redefine);
    # PVE::Storage loads the plugin if it is installed. Otherwise this does, at the same point.
    my $init = PVE::Storage::Plugin->can('init');
    local *PVE::Storage::Plugin::init = sub {
        if (!PVE::Storage::Custom::AshlarPlugin->can('api')) {
            require "$here/AshlarPlugin.pm";
            PVE::Storage::Custom::AshlarPlugin->register();
        }
        $init->(@_);
    };
    $libraries ? require PVE::API2::Storage::Config : PVE::Storage::Plugin->init();
    *PVE::INotify::nodename = sub { $node };
    if ($root ne '/') {
        @PVE::Storage::Custom::AshlarPlugin::COMMAND   = ("$here/ashlar", 'proxmox', "--root=$root");
        $PVE::Storage::Custom::AshlarPlugin::TOKEN_DIR = "$root/tokens";
    } else {    # the VM is emulated
        $_ *= 5 for values %PVE::Storage::Custom::AshlarPlugin::TIMEOUT, $PVE::Storage::Custom::AshlarPlugin::TIMEOUT_OTHER;
    }
}

sub open_file {
    my ($mode, $name) = @_;
    open(my $fh, $mode, ($name =~ /(.*)/)[0]) or die "$name: $!\n";
    return $fh;
}

my %CALLS = (
    (map { my $method = $_; ($method => sub { PVE::API2::Storage::Config->$method(@_) }) } qw(create update delete)),
    config      => sub { PVE::Storage::config()->{ids}{ $_[0] } },
    config_text => sub { $files{'storage.cfg'}{text} },
    guest       => sub { $guests{ $_[0] } = $_[1] },
    export      => sub { PVE::Storage::volume_export(PVE::Storage::config(), open_file('>', $_[0]), $_[1], 'raw+size', $_[2], undef, 0) },
    import      => sub {
        PVE::Storage::volume_import(PVE::Storage::config(), open_file('<', $_[0]), $_[1], 'raw+size', undef, undef, 0, $_[2]);
    },
    api => sub {    # the plugin's version under another version of Proxmox VE
        my ($version) = @_;
        no warnings;
        local *PVE::Storage::APIVER = sub { $version };
        return PVE::Storage::Custom::AshlarPlugin->api();
    },
    sh => sub {
        local $ENV{PATH} = '/usr/sbin:/usr/bin:/sbin:/bin';
        open(my $shell, '-|', 'bash', '-ec', "exec 2>&1; " . ($_[0] =~ /(.*)/s)[0]) or die "bash: $!\n";
        my $output = join('', <$shell>);
        close($shell) or die "exit status $?: $output\n";
        return $output;
    },
);

my $test = IO::Socket::INET->new("127.0.0.1:$port") or die "connecting to the test: $@\n";
my $json = JSON::PP->new->ascii;
while (my $line = <$test>) {
    my ($name, @args) = @{ $json->decode($line) };
    my $warnings = '';
    local $SIG{__WARN__} = sub { $warnings .= $_[0] };
    my @result = eval { $CALLS{$name} ? $CALLS{$name}->(@args) : PVE::Storage->can($name)->(PVE::Storage::config(), @args) };
    print $test $json->encode({ result => \@result, error => "$@", warnings => $warnings }), "\n";
}
