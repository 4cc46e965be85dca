# A stand-in for the parts of Proxmox VE around a storage plugin. It has only what the tests use, and calls the plugin's
# methods with their arguments in the order of storage API 15. The same tests check that order with the real modules.
use strict;
use warnings;

$INC{"PVE/$_.pm"} = __FILE__ for qw(INotify Tools Storage/Plugin);

package PVE::Tools {
    use IO::Select;
    use IPC::Open3;
    use Symbol 'gensym';

    sub file_set_contents {
        my ($name, $content, $mode) = @_;
        open(my $fh, '>', $name) or die "$name: $!\n";
        chmod($mode, $fh) && print($fh $content) && close($fh) or die "$name: $!\n";
    }

    sub run_command {
        my ($command, %o) = @_;
        my $in  = ($o{input} // '') =~ /^<&/ ? $o{input} : gensym;
        my $out = $o{output} // gensym;
        my $pid = open3($in, $out, my $err = gensym, @$command);
        if (ref $in) {
            print $in $o{input} // '';
            close $in;
        }
        my ($select, $start, %text) = (IO::Select->new(grep { ref } $out, $err), time);
        while ($select->count) {
            # The timeout may be tainted, so "kill" needs a statement of its own.
            if ($o{timeout} && time > $start + $o{timeout}) {
                kill 'KILL', $pid;
                waitpid($pid, 0);
                die "command '@$command' failed: got timeout\n";
            }
            for my $fh ($select->can_read(1)) {
                sysread($fh, $text{$fh}, 65536, length($text{$fh} // '')) or $select->remove($fh);
            }
        }
        waitpid($pid, 0);
        my $status = $?;
        $o{outfunc}->($_) for split /\n/, $text{$out} // '';
        $o{errfunc}->($_) for split /\n/, $text{$err} // '';
        die "command '@$command' failed with the status $status\n" if $status;
        return 0;
    }
}

package PVE::Storage::Plugin {
    our (@SHARED_STORAGE, $plugin);
    sub register { $plugin = shift }
    sub init     { }
    sub write_common_header { syswrite($_[0], pack('Q<', $_[1])) }

    PVE::Cluster::cfs_register_file(
        'storage.cfg',
        sub {
            my $all = JSON::PP::decode_json($_[1] || '{}');
            for my $scfg (values %$all) {
                $scfg->{shared} = 1 if grep { $_ eq $scfg->{type} } @SHARED_STORAGE;
            }
            return { ids => $all };
        },
        sub { JSON::PP::encode_json($_[1]{ids}) },
    );
}

package PVE::API2::Storage::Config {
    # change applies $f to the configuration, with the storage's id, its options and its sensitive options.
    sub change {
        my ($param, $f) = @_;
        my ($plugin, $cfg, %options) = ($PVE::Storage::Plugin::plugin, PVE::Storage::config(), %$param);
        my $id = delete $options{storage};
        $_ eq 'type' || $plugin->options->{$_} or die "unknown option '$_'\n" for keys %options;
        my %sensitive = map { $_ => delete $options{$_} } grep { $plugin->plugindata->{'sensitive-properties'}{$_} } keys %options;
        $f->($plugin, $cfg->{ids}, $id, \%options, \%sensitive);
        PVE::Cluster::cfs_write_file('storage.cfg', $cfg);
    }

    sub create {
        change($_[1], sub {
            my ($plugin, $all, $id, $options, $sensitive) = @_;
            $plugin->on_add_hook($id, $all->{$id} = $options, %$sensitive);
        });
    }

    sub update {
        change($_[1], sub {
            my ($plugin, $all, $id, $options, $sensitive) = @_;
            $plugin->on_update_hook_full($id, $all->{$id}, $options, undef, $sensitive);
            $all->{$id} = { %{ $all->{$id} }, %$options };
        });
    }

    sub delete {
        change($_[1], sub {
            my ($plugin, $all, $id) = @_;
            $plugin->on_delete_hook($id, CORE::delete $all->{$id});
        });
    }
}

package PVE::Storage {
    sub APIVER { return 15 }
    sub config { return PVE::Cluster::cfs_read_file('storage.cfg') }

    # on calls a method for a volume. In its arguments, \'id', \'scfg' and \'name' stand for the storage and the volume's name.
    sub on {
        my ($cfg, $volid, $method, @args) = @_;
        my ($id, $name) = split /:/, $volid;
        my %value = (id => $id, name => $name, scfg => $cfg->{ids}{$id} // die "storage '$id' does not exist\n");
        return $PVE::Storage::Plugin::plugin->$method(map { ref eq 'SCALAR' ? $value{$$_} : $_ } @args);
    }
    my @id_first   = (\'id',   \'scfg', \'name');
    my @scfg_first = (\'scfg', \'id',   \'name');
    sub volid { return (split /:/, $_[0])[0] . ":$_[1]" }

    for my $method (qw(volume_size_info volume_resize volume_snapshot volume_snapshot_delete volume_rollback_is_possible
        volume_export_formats volume_import_formats))
    {
        no strict 'refs';
        *{$method} = sub { on(@_[0, 1], $method, @scfg_first, @_[2 .. $#_]) };
    }

    sub volume_snapshot_rollback { on(@_[0, 1], $_, @scfg_first, $_[2]) for qw(volume_rollback_is_possible volume_snapshot_rollback) }
    sub path                     { on(@_[0, 1], 'path', \'scfg', \'name', \'id', $_[2]) }
    sub volume_has_feature       { on(@_[0, 2], 'volume_has_feature', \'scfg', $_[1], \'id', \'name', $_[3]) }
    sub activate_volumes         { on($_[0], $_, 'activate_volume', @id_first, $_[2], {}) for @{ $_[1] } }
    sub deactivate_volumes       { on($_[0], $_, 'deactivate_volume', @id_first, $_[2], {}) for @{ $_[1] } }
    sub vdisk_free               { on(@_[0, 1], 'free_image', @id_first) }
    sub vdisk_alloc              { volid($_[1], on(@_[0, 1], 'alloc_image', \'id', \'scfg', @_[2 .. 5])) }
    sub vdisk_clone              { volid($_[1], on(@_[0, 1], 'clone_image', @scfg_first, @_[2, 3])) }
    sub vdisk_create_base        { volid($_[1], on(@_[0, 1], 'create_base', @id_first)) }
    sub vdisk_list               { return { $_[1] => on(@_[0, 1], 'list_images', \'id', \'scfg', @_[2, 3], {}) } }
    sub rename_volume            { on(@_[0, 1], 'rename_volume', @scfg_first, @_[2, 3]) }
    sub volume_export            { on(@_[0, 2], 'volume_export', \'scfg', \'id', $_[1], \'name', @_[3 .. 6]) }
    sub volume_import            { on(@_[0, 2], 'volume_import', \'scfg', \'id', $_[1], \'name', @_[3 .. 7]) }

    sub storage_info {
        my ($cfg) = @_;
        my %info;
        for my $id (keys %{ $cfg->{ids} }) {
            my @status = eval { on($cfg, $id, 'status', \'id', \'scfg', {}) } or warn $@;
            @{ $info{$id} }{qw(total avail used active)} = @status ? @status : (0) x 4;
            $info{$id}{shared} = $cfg->{ids}{$id}{shared} // 0;
        }
        return \%info;
    }
}

1;
