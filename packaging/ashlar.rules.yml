# Rules for Prometheus 2.42 or later. "make alarms" makes this file from storage/alarm/table.go.
groups:
  - name: ashlar
    rules:
      - alert: AshlarChunkserverDown
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"chunkserver-down\"}) > 0"
        for: 2m
        keep_firing_for: 2m
        labels: {id: chunkserver-down, severity: warning}
        annotations:
          summary: "A chunkserver is down"
          description: "Start it again, or, if its disk is lost, drain it (ashlar chunkserver drain ID). Run ashlar cluster status for the details."
      - alert: AshlarChunkserverReplaced
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"chunkserver-replaced\"}) > 0"
        for: 2m
        keep_firing_for: 2m
        labels: {id: chunkserver-replaced, severity: warning}
        annotations:
          summary: "A chunkserver has lost its directory"
          description: "The cluster makes them by itself: see ashlar cluster tasks. Run ashlar cluster status for the details."
      - alert: AshlarNoChunkservers
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"no-chunkservers\"}) > 0"
        for: 2m
        keep_firing_for: 2m
        labels: {id: no-chunkservers, severity: warning}
        annotations:
          summary: "There is no chunkserver"
          description: "Start chunkservers in at least three zones with this metaserver's address. Run ashlar cluster status for the details."
      - alert: AshlarChunkserverClock
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"chunkserver-clock\"}) > 0"
        for: 2m
        keep_firing_for: 2m
        labels: {id: chunkserver-clock, severity: warning}
        annotations:
          summary: "The clock of a chunkserver is off"
          description: "Check its time synchronisation. Data is not at risk. Run ashlar cluster status for the details."
      - alert: AshlarDrainStuck
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"drain-stuck\"}) > 0"
        for: 2m
        keep_firing_for: 2m
        labels: {id: drain-stuck, severity: warning}
        annotations:
          summary: "A drain does not go on"
          description: "Add one, or end the drain (ashlar chunkserver drain ID --cancel). Run ashlar cluster status for the details."
      - alert: AshlarStrayReplicas
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"stray-replicas\"}) > 0"
        for: 2m
        keep_firing_for: 2m
        labels: {id: stray-replicas, severity: warning}
        annotations:
          summary: "Replicas are not on record"
          description: "Compare ashlar copyset list with the chunkserver's disk before you delete anything. Run ashlar cluster status for the details."
      - alert: AshlarDiskFailed
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"disk-failed\"}) > 0"
        for: 2m
        keep_firing_for: 2m
        labels: {id: disk-failed, severity: warning}
        annotations:
          summary: "A disk has failed"
          description: "Replace the disk and start the chunkserver with an empty directory. Run ashlar cluster status for the details."
      - alert: AshlarDiskSlow
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"disk-slow\"}) > 0"
        for: 2m
        keep_firing_for: 2m
        labels: {id: disk-slow, severity: warning}
        annotations:
          summary: "A disk is slow"
          description: "Look at the disk, its controller and its other users; if it stays slow, move everything off it (ashlar chunkserver drain ID). Run ashlar cluster status for the details."
      - alert: AshlarDiskFilling
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"disk-filling\"}) > 0"
        for: 2m
        keep_firing_for: 2m
        labels: {id: disk-filling, severity: warning}
        annotations:
          summary: "A disk is 85 % full"
          description: "Add chunkservers or delete data. Run ashlar cluster status for the details."
      - alert: AshlarDiskNearlyFull
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"disk-nearly-full\"}) > 0"
        for: 30s
        keep_firing_for: 2m
        labels: {id: disk-nearly-full, severity: critical}
        annotations:
          summary: "A disk is 95 % full"
          description: "Add chunkservers or delete data now. Run ashlar cluster status for the details."
      - alert: AshlarDiskFull
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"disk-full\"}) > 0"
        for: 30s
        keep_firing_for: 2m
        labels: {id: disk-full, severity: critical}
        annotations:
          summary: "A disk is full"
          description: "Delete snapshots or data there, unmap data, or add chunkservers so that copysets move. Run ashlar cluster status for the details."
      - alert: AshlarBlocksDamaged
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"blocks-damaged\"}) > 0"
        for: 30s
        keep_firing_for: 2m
        labels: {id: blocks-damaged, severity: critical}
        annotations:
          summary: "Blocks can not be repaired"
          description: "See ashlar chunkserver show ID. Run ashlar cluster status for the details."
      - alert: AshlarIndexDamaged
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"index-damaged\"}) > 0"
        for: 2m
        keep_firing_for: 2m
        labels: {id: index-damaged, severity: warning}
        annotations:
          summary: "The index of a disk is damaged"
          description: "Replace it with ashlar chunkserver drain ID. Run ashlar cluster status for the details."
      - alert: AshlarChunkserverUnreached
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"chunkserver-unreached\"}) > 0"
        for: 2m
        keep_firing_for: 2m
        labels: {id: chunkserver-unreached, severity: warning}
        annotations:
          summary: "A chunkserver is not reached"
          description: "All daemons use this address: correct its advertise setting, or open the port. Run ashlar cluster status for the details."
      - alert: AshlarChunkserverSilent
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"chunkserver-silent\"}) > 0"
        for: 2m
        keep_firing_for: 2m
        labels: {id: chunkserver-silent, severity: warning}
        annotations:
          summary: "A chunkserver is silent to the metaservers"
          description: "Open the way from there to this metaserver. Run ashlar cluster status for the details."
      - alert: AshlarListLacksActive
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"list-lacks-active\"}) > 0"
        for: 2m
        keep_firing_for: 2m
        labels: {id: list-lacks-active, severity: warning}
        annotations:
          summary: "Daemons do not know the active metaserver"
          description: "Add the missing address to metaservers in the configuration, and restart the daemons one at a time. Run ashlar cluster status for the details."
      - alert: AshlarListLacksMetaserver
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"list-lacks-metaserver\"}) > 0"
        for: 2m
        keep_firing_for: 2m
        labels: {id: list-lacks-metaserver, severity: warning}
        annotations:
          summary: "Daemons do not know a metaserver"
          description: "Add the missing address to metaservers in the configuration, and restart the daemons one at a time. Run ashlar cluster status for the details."
      - alert: AshlarGatewayCutOff
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"gateway-cut-off\"}) > 0"
        for: 30s
        keep_firing_for: 2m
        labels: {id: gateway-cut-off, severity: critical}
        annotations:
          summary: "A gateway does not reach its data"
          description: "Mend the network between them. Run ashlar cluster status for the details."
      - alert: AshlarNoCopysets
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"no-copysets\"}) > 0"
        for: 2m
        keep_firing_for: 2m
        labels: {id: no-copysets, severity: warning}
        annotations:
          summary: "There are no copysets"
          description: "They are made when chunkservers of at least three zones are up (see ashlar chunkserver list). Run ashlar cluster status for the details."
      - alert: AshlarNoQuorum
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"no-quorum\"}) > 0"
        for: 30s
        keep_firing_for: 2m
        labels: {id: no-quorum, severity: critical}
        annotations:
          summary: "Copysets have no quorum"
          description: "Start those chunkservers again. Run ashlar cluster status for the details."
      - alert: AshlarCopysetsDegraded
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"copysets-degraded\"}) > 0"
        for: 2m
        keep_firing_for: 2m
        labels: {id: copysets-degraded, severity: warning}
        annotations:
          summary: "Copysets lack a replica"
          description: "Bring those chunkservers back, or drain them. Run ashlar cluster status for the details."
      - alert: AshlarReplicasLagging
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"replicas-lagging\"}) > 0"
        for: 2m
        keep_firing_for: 2m
        labels: {id: replicas-lagging, severity: warning}
        annotations:
          summary: "Replicas are behind"
          description: "A chunkserver that was away catches up by itself. Else look at the network and the disk of the chunkservers that are behind. Run ashlar cluster status for the details."
      - alert: AshlarMoveWaits
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"move-waits\"}) > 0"
        for: 2m
        keep_firing_for: 2m
        labels: {id: move-waits, severity: warning}
        annotations:
          summary: "A move waits for a chunkserver"
          description: "Another chunkserver takes it, if one can, after a minute, or at once when you drain that one (ashlar chunkserver drain ID). Run ashlar cluster status for the details."
      - alert: AshlarReplicaDiffers
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"replica-differs\"}) > 0"
        for: 2m
        keep_firing_for: 2m
        labels: {id: replica-differs, severity: warning}
        annotations:
          summary: "A replica differs from the others"
          description: "Run ashlar copyset verify COPYSET --last, which names the chunks. Run ashlar cluster status for the details."
      - alert: AshlarReplicasDiffer
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"replicas-differ\"}) > 0"
        for: 30s
        keep_firing_for: 2m
        labels: {id: replicas-differ, severity: critical}
        annotations:
          summary: "Replicas differ without a majority"
          description: "Start chunkservers that are down and run ashlar copyset verify COPYSET, which names the chunks too. Run ashlar cluster status for the details."
      - alert: AshlarGatewayDown
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"gateway-down\"}) > 0"
        for: 2m
        keep_firing_for: 2m
        labels: {id: gateway-down, severity: warning}
        annotations:
          summary: "A gateway is down"
          description: "Start it again, or, if it is gone for good, remove it (ashlar gateway remove GATEWAY). Run ashlar cluster status for the details."
      - alert: AshlarNoGateway
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"no-gateway\"}) > 0"
        for: 30s
        keep_firing_for: 2m
        labels: {id: no-gateway, severity: critical}
        annotations:
          summary: "No gateway is up"
          description: "Start the gateways again. Run ashlar cluster status for the details."
      - alert: AshlarGatewayClock
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"gateway-clock\"}) > 0"
        for: 2m
        keep_firing_for: 2m
        labels: {id: gateway-clock, severity: warning}
        annotations:
          summary: "The clock of a gateway is off"
          description: "Check its time synchronisation. Data is not at risk. Run ashlar cluster status for the details."
      - alert: AshlarGatewayRefuses
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"gateway-refuses\"}) > 0"
        for: 30s
        keep_firing_for: 2m
        labels: {id: gateway-refuses, severity: critical}
        annotations:
          summary: "A gateway refuses hosts"
          description: "Add a gateway, or log out hosts that do not need it (docs/limits.md). Run ashlar cluster status for the details."
      - alert: AshlarInitiatorNameConflict
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"initiator-name-conflict\"}) > 0"
        for: 30s
        keep_firing_for: 2m
        labels: {id: initiator-name-conflict, severity: critical}
        annotations:
          summary: "Two hosts use the same initiator name"
          description: "Shut down the host that is a copy of the other, and give it an initiator name of its own (docs/hosts.md, Two hosts with one name). Run ashlar cluster status for the details."
      - alert: AshlarPathMoves
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"path-moves\"}) > 0"
        for: 2m
        keep_firing_for: 2m
        labels: {id: path-moves, severity: warning}
        annotations:
          summary: "The path of a host moves often"
          description: "See whether two hosts use the same initiator name (a cloned host), whether a path keeps failing, or whether the host uses several gateways by turns. Run ashlar cluster status for the details."
      - alert: AshlarVolumeWaits
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"volume-waits\"}) > 0"
        for: 30s
        keep_firing_for: 2m
        labels: {id: volume-waits, severity: critical}
        annotations:
          summary: "I/O of a volume waits"
          description: "It goes on when the copysets have a quorum. Run ashlar cluster status for the details."
      - alert: AshlarVolumesWait
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"volumes-wait\"}) > 0"
        for: 30s
        keep_firing_for: 2m
        labels: {id: volumes-wait, severity: critical}
        annotations:
          summary: "I/O of more volumes waits"
          description: "See ashlar volume list. Run ashlar cluster status for the details."
      - alert: AshlarVolumeDoubted
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"volume-doubted\"}) > 0"
        for: 30s
        keep_firing_for: 2m
        labels: {id: volume-doubted, severity: critical}
        annotations:
          summary: "A volume has to be accepted"
          description: "See that one side of its cluster has stopped, then: ashlar volume accept VOLUME. Run ashlar cluster status for the details."
      - alert: AshlarVolumeGone
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"volume-gone\"}) > 0"
        for: 2m
        keep_firing_for: 2m
        labels: {id: volume-gone, severity: warning}
        annotations:
          summary: "A restored volume has no data"
          description: "Delete it again: ashlar volume delete VOLUME. Run ashlar cluster status for the details."
      - alert: AshlarVolumeUnreconciled
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"volume-unreconciled\"}) > 0"
        for: 30s
        keep_firing_for: 2m
        labels: {id: volume-unreconciled, severity: critical}
        annotations:
          summary: "A restored volume cannot be compared with its copysets"
          description: "Fix the cause. If that is impossible, use the volume as the backup describes it: ashlar volume accept VOLUME. Run ashlar cluster status for the details."
      - alert: AshlarVolumeTruncated
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"volume-truncated\"}) > 0"
        for: 30s
        keep_firing_for: 2m
        labels: {id: volume-truncated, severity: critical}
        annotations:
          summary: "A restored volume has data beyond its size"
          description: "Resize it to its former size, which was at least this: ashlar volume resize VOLUME --size SIZE. Run ashlar cluster status for the details."
      - alert: AshlarImportUnknown
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"import-unknown\"}) > 0"
        for: 2m
        keep_firing_for: 2m
        labels: {id: import-unknown, severity: warning}
        annotations:
          summary: "A restored import may have finished"
          description: "Delete it if that import failed. If it succeeded: ashlar volume accept VOLUME. Run ashlar cluster status for the details."
      - alert: AshlarVolumeCrowded
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"volume-crowded\"}) > 0"
        for: 2m
        keep_firing_for: 2m
        labels: {id: volume-crowded, severity: warning}
        annotations:
          summary: "A volume has too many initiator names"
          description: "See whether a host keeps changing its name (ashlar volume show VOLUME), and allow hosts by name (ashlar target allow). Run ashlar cluster status for the details."
      - alert: AshlarTargetUntold
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"target-untold\"}) > 0"
        for: 2m
        keep_firing_for: 2m
        labels: {id: target-untold, severity: warning}
        annotations:
          summary: "Copysets can not be told of a denial"
          description: "It is tried again. Run ashlar cluster status for the details."
      - alert: AshlarAccessLate
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"access-late\"}) > 0"
        for: 2m
        keep_firing_for: 2m
        labels: {id: access-late, severity: warning}
        annotations:
          summary: "Copysets do not confirm a denial"
          description: "It is tried again. Run ashlar cluster status for the details."
      - alert: AshlarAccessWaits
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"access-waits\"}) > 0"
        for: 2m
        keep_firing_for: 2m
        labels: {id: access-waits, severity: warning}
        annotations:
          summary: "A denial waits for a quorum"
          description: "Start the chunkservers that are down. Run ashlar cluster status for the details."
      - alert: AshlarDeletionWaits
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"deletion-waits\"}) > 0"
        for: 2m
        keep_firing_for: 2m
        labels: {id: deletion-waits, severity: warning}
        annotations:
          summary: "A deletion waits for a quorum"
          description: "Start the chunkservers that are down. Run ashlar cluster status for the details."
      - alert: AshlarScheduleFails
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"schedule-fails\"}) > 0"
        for: 2m
        keep_firing_for: 2m
        labels: {id: schedule-fails, severity: warning}
        annotations:
          summary: "A schedule takes no snapshots"
          description: "It tries again by itself. Run ashlar cluster status for the details."
      - alert: AshlarSchedulesFail
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"schedules-fail\"}) > 0"
        for: 2m
        keep_firing_for: 2m
        labels: {id: schedules-fail, severity: warning}
        annotations:
          summary: "More schedules take no snapshots"
          description: "See ashlar volume snapshot schedule. Run ashlar cluster status for the details."
      - alert: AshlarWorkStuck
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"work-stuck\"}) > 0"
        for: 2m
        keep_firing_for: 2m
        labels: {id: work-stuck, severity: warning}
        annotations:
          summary: "Work on a volume does not go on"
          description: "It is tried again. Run ashlar cluster status for the details."
      - alert: AshlarMoreWorkStuck
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"more-work-stuck\"}) > 0"
        for: 2m
        keep_firing_for: 2m
        labels: {id: more-work-stuck, severity: warning}
        annotations:
          summary: "Work on more volumes does not go on"
          description: "See ashlar cluster tasks. Run ashlar cluster status for the details."
      - alert: AshlarMetaserverYoung
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"metaserver-young\"}) > 0"
        for: 2m
        keep_firing_for: 2m
        labels: {id: metaserver-young, severity: warning}
        annotations:
          summary: "The metaserver has just become active"
          description: "Ask again shortly. Run ashlar cluster status for the details."
      - alert: AshlarMetaserverHindered
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"metaserver-hindered\"}) > 0"
        for: 2m
        keep_firing_for: 2m
        labels: {id: metaserver-hindered, severity: warning}
        annotations:
          summary: "A metaserver can not take over"
          description: "Its log has more. Run ashlar cluster status for the details."
      - alert: AshlarRecordsLost
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"records-lost\"}) > 0"
        for: 30s
        keep_firing_for: 2m
        labels: {id: records-lost, severity: critical}
        annotations:
          summary: "The records are lost"
          description: "Restore the records with ashlar cluster restore FILE: chunkservers have copies in DIR/records. Run ashlar cluster status for the details."
      - alert: AshlarEtcdRefuses
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"etcd-refuses\"}) > 0"
        for: 30s
        keep_firing_for: 2m
        labels: {id: etcd-refuses, severity: critical}
        annotations:
          summary: "Etcd takes no changes"
          description: "Look at the log of etcd. Run ashlar cluster status for the details."
      - alert: AshlarEtcdMemberDown
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"etcd-member-down\"}) > 0"
        for: 2m
        keep_firing_for: 2m
        labels: {id: etcd-member-down, severity: warning}
        annotations:
          summary: "A member of etcd does not answer"
          description: "Start it again. Administration goes on while more than half of the members answer. Run ashlar cluster status for the details."
      - alert: AshlarEtcdFilling
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"etcd-filling\"}) > 0"
        for: 2m
        keep_firing_for: 2m
        labels: {id: etcd-filling, severity: warning}
        annotations:
          summary: "The file of etcd is nearly full"
          description: "If this stays, give etcd a larger --quota-backend-bytes. Run ashlar cluster status for the details."
      - alert: AshlarEtcdNotCompacted
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"etcd-not-compacted\"}) > 0"
        for: 2m
        keep_firing_for: 2m
        labels: {id: etcd-not-compacted, severity: warning}
        annotations:
          summary: "The metaservers may not compact etcd"
          description: "Run etcdctl user grant-role USER root for the etcd-user of the metaservers. Unless etcd is full already, you can instead start each member with --auto-compaction-retention=5m. Run ashlar cluster status for the details."
      - alert: AshlarEtcdFull
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"etcd-full\"}) > 0"
        for: 30s
        keep_firing_for: 2m
        labels: {id: etcd-full, severity: critical}
        annotations:
          summary: "Etcd is full"
          description: "If this stays for a minute, give etcd a larger quota. Run ashlar cluster status for the details."
      - alert: AshlarAuditLogFilling
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"audit-log-filling\"}) > 0"
        for: 2m
        keep_firing_for: 2m
        labels: {id: audit-log-filling, severity: warning}
        annotations:
          summary: "The audit log is filling up"
          description: "Check the calls with ashlar cluster audit. If they are legitimate, raise audit-max-bytes on each metaserver and restart them. Run ashlar cluster status for the details."
      - alert: AshlarMetaserverClock
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"metaserver-clock\"}) > 0"
        for: 2m
        keep_firing_for: 2m
        labels: {id: metaserver-clock, severity: warning}
        annotations:
          summary: "The clock of the metaserver is off"
          description: "Set the clock. Run ashlar cluster status for the details."
      - alert: AshlarMachineClock
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"machine-clock\"}) > 0"
        for: 2m
        keep_firing_for: 2m
        labels: {id: machine-clock, severity: warning}
        annotations:
          summary: "The clock of a machine is far off"
          description: "Set the clock. Run ashlar cluster status for the details."
      - alert: AshlarCertificateEnds
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"certificate-ends\"}) > 0"
        for: 2m
        keep_firing_for: 2m
        labels: {id: certificate-ends, severity: warning}
        annotations:
          summary: "A certificate ends soon"
          description: "Start a daemon there, which renews it. Run ashlar cluster status for the details."
      - alert: AshlarCertificateEnded
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"certificate-ended\"}) > 0"
        for: 2m
        keep_firing_for: 2m
        labels: {id: certificate-ended, severity: warning}
        annotations:
          summary: "A certificate counts no more"
          description: "Join the machine again (ashlar machine token), or remove it (ashlar machine remove MACHINE). Run ashlar cluster status for the details."
      - alert: AshlarAuthorityExpires
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"authority-expires\"}) > 0"
        for: 2m
        keep_firing_for: 2m
        labels: {id: authority-expires, severity: warning}
        annotations:
          summary: "The certificate authority expires"
          description: "Replace it (ashlar cluster rotate-ca). Run ashlar cluster status for the details."
      - alert: AshlarStandbyUncertified
        expr: "max without (instance) (ashlar_metaserver_alarms{id=\"standby-uncertified\"}) > 0"
        for: 2m
        keep_firing_for: 2m
        labels: {id: standby-uncertified, severity: warning}
        annotations:
          summary: "A standby metaserver has no certificate"
          description: "Join its machine with the roles of all its daemons (ashlar machine token --roles metaserver,chunkserver,gateway). If it has them, read the log of that metaserver. Run ashlar cluster status for the details."
      - alert: AshlarNoMetaserver
        expr: "absent(ashlar_metaserver_active == 1)"
        for: 30s
        labels: {id: no-metaserver, severity: critical}
        annotations:
          summary: "No metaserver is active"
          description: "Start the metaservers and etcd."
      - alert: AshlarScrubOverdue
        expr: "time() - (ashlar_chunkserver_scrub_last_pass_timestamp_seconds > 0) > 14 * 86400"
        for: 2m
        labels: {id: scrub-overdue, severity: warning}
        annotations:
          summary: "A scrub is overdue"
          description: "Raise scrub.rate-max-bytes, or look at the log of the chunkserver."
