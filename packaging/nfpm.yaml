# The .deb and the .rpm. build.sh runs nfpm in a directory that has the generated files, and a copy of this directory.
name: ashlar
arch: ${ARCH}
version: ${VERSION}
version_schema: none
section: admin
priority: optional
maintainer: ${MAINTAINER}
license: Apache-2.0
description: |-
  replicated block store with an iSCSI gateway
  Ashlar stores volumes on the disks of several machines, replicates them with
  Raft, and serves them to hosts over iSCSI. This package has all daemons, the
  web console and the command line. Run "ashlar setup" on each machine to create
  a cluster or join one.
contents:
  - {src: bin/ashlar, dst: /usr/bin/ashlar}
  - {src: lib/systemd/system/ashlar.service, dst: /usr/lib/systemd/system/ashlar.service}
  - {src: lib/systemd/system/ashlar-disks.service, dst: /usr/lib/systemd/system/ashlar-disks.service}
  - {src: lib/systemd/system/ashlar-host.service, dst: /usr/lib/systemd/system/ashlar-host.service}
  - {src: lib/udev/rules.d/61-ashlar-disks.rules, dst: /usr/lib/udev/rules.d/61-ashlar-disks.rules}
  - {src: lib/udev/ashlar-false-raid, dst: /usr/lib/udev/ashlar-false-raid}
  - {src: share/man/man1/*, dst: /usr/share/man/man1/}
  - {src: share/bash-completion/completions/ashlar, dst: /usr/share/bash-completion/completions/ashlar}
  - {src: share/fish/vendor_completions.d/ashlar.fish, dst: /usr/share/fish/vendor_completions.d/ashlar.fish}
  - {src: share/zsh/site-functions/_ashlar, dst: /usr/share/zsh/site-functions/_ashlar, packager: rpm}
  - {src: share/zsh/site-functions/_ashlar, dst: /usr/share/zsh/vendor-completions/_ashlar, packager: deb}
  - {src: share/ashlar, dst: /usr/share/ashlar, type: tree}
  - {src: share/doc/ashlar, dst: /usr/share/doc/ashlar, type: tree}
  - {dst: /usr/share/licenses/ashlar, type: dir, packager: rpm}
  - {src: LICENSE, dst: /usr/share/licenses/ashlar/LICENSE, type: license, packager: rpm}
  - {src: changelog.gz, dst: /usr/share/doc/ashlar/changelog.gz, packager: deb}
  - {src: packaging/copyright, dst: /usr/share/doc/ashlar/copyright, packager: deb}
  - {src: packaging/lintian-overrides, dst: /usr/share/lintian/overrides/ashlar, packager: deb}
  - {src: packaging/needrestart.conf, dst: /etc/needrestart/conf.d/ashlar.conf, type: config, packager: deb}
  - {src: packaging/initramfs-hook, dst: /usr/share/initramfs-tools/hooks/ashlar, file_info: {mode: 0755}, packager: deb}
umask: 0o022
scripts:
  postinstall: packaging/scripts/postinstall.sh
  preremove: packaging/scripts/preremove.sh
  postremove: packaging/scripts/postremove.sh
# useradd creates the user. The others are for --format; util-linux is essential on Debian. The recommended ones are for
# --encrypt and for the health of drives.
overrides:
  deb:
    depends: [passwd, mount, xfsprogs]
    recommends: [cryptsetup-bin, smartmontools]
    suggests: [qemu-utils, open-iscsi, multipath-tools]
  rpm:
    depends: [/usr/sbin/useradd, util-linux, xfsprogs]
    recommends: [cryptsetup, smartmontools]
    suggests: [qemu-img, iscsi-initiator-utils, device-mapper-multipath]
deb:
  triggers:
    activate_noawait: [update-initramfs]
rpm:
  buildhost: localhost
