package PVE::Storage::Custom::AshlarPlugin;

# The Proxmox VE storage type "ashlar". Each method that needs the cluster or a device runs "ashlar proxmox OPERATION",
# which has the logic (internal/hosts/proxmox). docs/proxmox.md is the manual.

use strict;
use warnings;

use JSON::PP ();

use PVE::Cluster;
use PVE::INotify;
use PVE::Tools;

use base qw(PVE::Storage::Plugin);

# The newest storage API against which the methods were checked.
use constant API_CHECKED => 15;

# Tests change these.
our @COMMAND   = ('/usr/bin/ashlar', 'proxmox');
our $TOKEN_DIR = '/etc/pve/priv/storage';

# Time limits in seconds. pvestatd asks for the status every 10 s, and Proxmox VE aborts an operation that holds a storage's
# lock after 60 s.
our %TIMEOUT = (status => 3, list => 10, show => 10, check => 15, map { $_ => 120 } qw(activate deactivate rollback resize import));
our $TIMEOUT_OTHER = 50;

# A disk must never be copied to "another node" of the same storage, so this is not an option.
push @PVE::Storage::Plugin::SHARED_STORAGE, 'ashlar';

sub api {
    my $current = PVE::Storage->APIVER;
    return $current < API_CHECKED ? $current : API_CHECKED;
}

sub type { return 'ashlar' }

sub plugindata {
    return {
        content                => [{ images => 1, rootdir => 1 }, { images => 1 }],
        format                 => [{ raw => 1 }, 'raw'],
        'sensitive-properties' => { keyring => 1 },
    };
}

sub properties {
    return {
        'ashlar-prefix' => {
            description => 'Start of the names of the volumes in the ashlar cluster. By default a new one is generated.',
            type        => 'string',
            pattern     => '[A-Za-z0-9][A-Za-z0-9._-]*',
            maxLength   => 64,
        },
    };
}

# The token is in "keyring", because pvesm reads the value of that property from a file. That of a new property would be on
# its command line, and "password" is too short.
sub options {
    return {
        'ashlar-prefix' => { optional => 1, fixed => 1 },
        map { $_ => { optional => 1 } } qw(keyring pool content nodes disable bwlimit),
    };
}

# untaint returns a value that may be passed to a program in taint mode. No shell sees it, and ashlar validates it.
sub untaint { return $_[0] =~ /\A(.*)\z/s ? $1 : undef }

sub token_file { return "$TOKEN_DIR/" . untaint($_[0]) . '.token' }

# execute runs a program with a trusted environment.
sub execute {
    my ($command, %options) = @_;
    local $ENV{PATH} = '/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin';
    delete local @ENV{qw(IFS CDPATH ENV BASH_ENV)};
    return PVE::Tools::run_command([map { untaint($_) } @$command], %options);
}

# message returns the text in a line of the program's stderr. An error is in JSON, and its text stays in UTF-8.
sub message {
    my ($line) = @_;
    return eval { JSON::PP->new->decode($line)->{message} } // $line;
}

# ashlar runs an operation and returns its result. %flags without a value are left out; "input" is the standard input.
sub ashlar {
    my ($storeid, $scfg, $operation, %flags) = @_;
    my $input   = delete $flags{input};
    my $timeout = untaint(delete $flags{timeout} || $TIMEOUT{$operation} || $TIMEOUT_OTHER);
    %flags = (
        storage      => $storeid,
        prefix       => $scfg->{'ashlar-prefix'},
        pool         => $scfg->{pool},
        node         => PVE::INotify::nodename(),
        'token-file' => token_file($storeid),
        timeout      => "${timeout}s",
        %flags,
    );
    my ($output, @messages) = ('');
    my $finished = eval {
        execute(
            [@COMMAND, $operation, '-o', 'json', map { length $flags{$_} ? "--$_=$flags{$_}" : () } sort keys %flags],
            outfunc => sub { $output .= $_[0] },
            errfunc => sub { push @messages, message($_[0]) },
            defined $input ? (input => $input) : (),
            $operation eq 'import' ? () : (timeout => $timeout + 5),    # in case the program itself hangs
        );
        1;
    };
    die "storage '$storeid': " . (@messages ? join("\n", @messages) . "\n" : $@) if !$finished;
    warn "storage '$storeid': $_\n" for @messages;
    return JSON::PP::decode_json(untaint($output));
}

# disk returns the flags that name a disk, and the node that has its guest.
sub disk {
    my ($volname) = @_;
    my $vmid  = (__PACKAGE__->parse_volname($volname))[2];
    my $guest = ((PVE::Cluster::get_vmlist() // {})->{ids} // {})->{$vmid} // {};
    return (disk => $volname, 'guest-node' => $guest->{node});
}

# Configuration

# set_token stores a token if it can manage the storage, and returns the storage's prefix.
sub set_token {
    my ($storeid, $scfg, $token) = @_;
    die "storage '$storeid' needs a token: specify --keyring FILE, with the output of \"ashlar user create\" in the file\n"
        if !length $token;
    my $prefix = ashlar($storeid, $scfg, 'check', 'token-file' => '-', input => $token)->{prefix};
    mkdir $TOKEN_DIR;
    PVE::Tools::file_set_contents(token_file($storeid), $token, 0600);
    return $prefix;
}

sub on_add_hook {
    my ($class, $storeid, $scfg, %sensitive) = @_;
    if (defined(my $prefix = $scfg->{'ashlar-prefix'})) {
        my $all = PVE::Storage::config()->{ids};
        for my $other (grep { $_ ne $storeid && ($all->{$_}{'ashlar-prefix'} // '') eq $prefix } sort keys %$all) {
            die "storage '$other' already has the ashlar-prefix '$prefix': omit the option to get a new one\n";
        }
    }
    $scfg->{'ashlar-prefix'} = set_token($storeid, $scfg, $sensitive{keyring});
    return;
}

# Before API 13, Proxmox VE passes only the changes.
sub on_update_hook {
    my ($class, $storeid, $update, %sensitive) = @_;
    return $class->on_update_hook_full($storeid, PVE::Storage::config()->{ids}{$storeid}, $update, [], \%sensitive);
}

sub on_update_hook_full {
    my ($class, $storeid, $scfg, $update, $delete, $sensitive) = @_;
    my %next = (%$scfg, %$update);
    delete @next{ @{ $delete // [] } };
    if (exists $sensitive->{keyring}) {
        set_token($storeid, \%next, $sensitive->{keyring});
    } elsif (defined $update->{pool}) {
        ashlar($storeid, \%next, 'check');
    }
    return;
}

sub on_delete_hook {
    my ($class, $storeid, $scfg) = @_;
    unlink token_file($storeid);
    return;
}

# The storage

# There is nothing to set up, and this runs before most other methods.
sub activate_storage { return 1 }

sub status {
    my ($class, $storeid, $scfg, $cache) = @_;
    return (@{ ashlar($storeid, $scfg, 'status') }{qw(total_bytes available_bytes used_bytes)}, 1);
}

sub list_images {
    my ($class, $storeid, $scfg, $vmid, $vollist, $cache) = @_;
    my @images = map {
        +{
            volid  => "$storeid:$_->{name}",
            vmid   => ($class->parse_volname($_->{name}))[2],
            format => 'raw',
            size   => $_->{size_bytes},
            used   => $_->{used_bytes},
            ctime  => int($_->{created_unix_ms} / 1000),
        }
    } @{ $cache->{ashlar}{$storeid} //= ashlar($storeid, $scfg, 'list') };
    my %wanted = map { $_ => 1 } @{ $vollist // [] };
    return [grep { $vollist ? $wanted{ $_->{volid} } : !defined $vmid || $_->{vmid} eq $vmid } @images];
}

# Disks

# The name of a linked clone does not include its template, because the template can be deleted before it.
sub parse_volname {
    my ($class, $volname) = @_;
    my ($name, $kind, $vmid) = $volname =~ /\A((vm|base)-([1-9][0-9]{0,8})-[A-Za-z0-9_-]+)\z/
        or die "'$volname' is not the name of a disk on ashlar storage, such as vm-100-disk-0\n";
    return ('images', $name, $vmid, undef, undef, $kind eq 'base' ? 1 : undef, 'raw');
}

# Proxmox VE asks for the path before a disk exists, and in processes that cannot read the token. So it is a link, which
# activate_volume creates.
sub path {
    my ($class, $scfg, $volname, $storeid, $snapname) = @_;
    my ($vtype, $name, $vmid) = $class->parse_volname($volname);
    my $path = untaint("/dev/ashlar/$storeid/$name" . (length $snapname ? "\@$snapname" : ''));
    return wantarray ? ($path, $vmid, $vtype) : $path;
}

my %FEATURES = (
    snapshot   => { current => 1, snap => 1 },
    template   => { current => 1 },
    rename     => { current => 1 },
    clone      => { base    => 1, snap => 1 },
    copy       => { current => 1, base => 1, snap => 1 },
    sparseinit => { current => 1, base => 1 },
);

sub volume_has_feature {
    my ($class, $scfg, $feature, $storeid, $volname, $snapname, $running, $opts) = @_;
    my $is_base = ($class->parse_volname($volname))[5];
    return ($FEATURES{$feature} // {})->{ length $snapname ? 'snap' : $is_base ? 'base' : 'current' };
}

sub alloc_image {
    my ($class, $storeid, $scfg, $vmid, $format, $name, $kibibytes) = @_;
    die "storage '$storeid' supports only the format raw, not $format\n" if $format ne 'raw';
    my $size = int($kibibytes);
    $size++ if $size < $kibibytes;
    return ashlar($storeid, $scfg, 'allocate', guest => $vmid, name => $name, size => $size * 1024)->{name};
}

sub free_image {
    my ($class, $storeid, $scfg, $volname, $is_base, $format) = @_;
    ashlar($storeid, $scfg, 'free', disk($volname));
    return;
}

sub volume_size_info {
    my ($class, $scfg, $storeid, $volname, $timeout) = @_;
    my $disk = ashlar($storeid, $scfg, 'show', disk => $volname, timeout => $timeout);
    return $disk->{size_bytes} if !wantarray;
    return ($disk->{size_bytes}, 'raw', $disk->{used_bytes}, undef, int($disk->{created_unix_ms} / 1000));
}

sub volume_resize {
    my ($class, $scfg, $storeid, $volname, $size, $running, $snapname) = @_;
    die "storage '$storeid' cannot resize a snapshot\n" if length $snapname;
    ashlar($storeid, $scfg, 'resize', disk => $volname, size => sprintf('%.0f', $size));
    return;
}

sub rename_volume {
    my ($class, $scfg, $storeid, $volname, $vmid, $name) = @_;
    $vmid ||= ($class->parse_volname($name))[2];
    return "$storeid:" . ashlar($storeid, $scfg, 'rename', disk($volname), guest => $vmid, name => $name)->{name};
}

sub create_base {
    my ($class, $storeid, $scfg, $volname) = @_;
    return ashlar($storeid, $scfg, 'template', disk($volname))->{name};
}

sub clone_image {
    my ($class, $scfg, $storeid, $volname, $vmid, $snapname) = @_;
    return ashlar($storeid, $scfg, 'clone', disk => $volname, snapshot => $snapname, guest => $vmid)->{name};
}

sub activate_volume {
    my ($class, $storeid, $scfg, $volname, $snapname, $cache, $hints) = @_;
    ashlar($storeid, $scfg, 'activate', disk => $volname, snapshot => $snapname);
    return 1;
}

sub deactivate_volume {
    my ($class, $storeid, $scfg, $volname, $snapname, $cache) = @_;
    ashlar($storeid, $scfg, 'deactivate', disk => $volname, snapshot => $snapname);
    return 1;
}

# Snapshots

# A container's file system is on this node, with data in its cache.
sub volume_snapshot_needs_fsfreeze { return 1 }

sub volume_snapshot {
    my ($class, $scfg, $storeid, $volname, $snapname) = @_;
    ashlar($storeid, $scfg, 'snapshot', disk => $volname, snapshot => $snapname);
    return;
}

sub volume_snapshot_delete {
    my ($class, $scfg, $storeid, $volname, $snapname, $running) = @_;
    ashlar($storeid, $scfg, 'delete-snapshot', disk($volname), snapshot => $snapname);
    return;
}

sub volume_rollback_is_possible {
    my ($class, $scfg, $storeid, $volname, $snapname, $blockers) = @_;
    ashlar($storeid, $scfg, 'check-rollback', disk($volname), snapshot => $snapname);
    return 1;
}

sub volume_snapshot_rollback {
    my ($class, $scfg, $storeid, $volname, $snapname) = @_;
    ashlar($storeid, $scfg, 'rollback', disk($volname), snapshot => $snapname);
    return;
}

# Import and export: one state of a disk, as its size followed by its data.

sub volume_import_formats {
    my ($class, $scfg, $storeid, $volname, $snapshot, $base_snapshot, $with_snapshots) = @_;
    return $with_snapshots || defined $base_snapshot ? () : ('raw+size');
}

sub volume_export_formats { return volume_import_formats(@_) }

sub check_stream {
    my ($storeid, $format, $base_snapshot, $with_snapshots) = @_;
    die "storage '$storeid' imports and exports only the format raw+size, without snapshots\n"
        if $format ne 'raw+size' || $with_snapshots || defined $base_snapshot;
    return;
}

sub volume_export {
    my ($class, $scfg, $storeid, $fh, $volname, $format, $snapshot, $base_snapshot, $with_snapshots) = @_;
    check_stream($storeid, $format, $base_snapshot, $with_snapshots);
    my $size = ashlar($storeid, $scfg, 'activate', disk => $volname, snapshot => $snapshot)->{size_bytes};
    my $path = $class->path($scfg, $volname, $storeid, $snapshot);
    PVE::Storage::Plugin::write_common_header($fh, $size);
    execute(
        ['dd', "if=$path", 'bs=1M', 'iflag=direct', 'status=progress'],
        output  => '>&' . fileno($fh),
        errfunc => sub { print STDERR "$_[0]\n" },
    );
    return;
}

sub volume_import {
    my ($class, $scfg, $storeid, $fh, $volname, $format, $snapshot, $base_snapshot, $with_snapshots, $allow_rename) = @_;
    check_stream($storeid, $format, $base_snapshot, $with_snapshots);
    my %flags = (disk => $volname, rename => $allow_rename ? 'true' : undef, input => '<&' . fileno($fh));
    return "$storeid:" . ashlar($storeid, $scfg, 'import', %flags)->{name};
}

1;
