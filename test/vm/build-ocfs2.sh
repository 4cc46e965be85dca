#!/usr/bin/env bash
# build-ocfs2.sh [--check] - like build-systemd.sh, for a separate image that also has OCFS2 and the fence agents.
export IMAGE_NAME=ocfs2
export IMAGE_PACKAGES=ocfs2-tools,fence-agents,sg3-utils
export IMAGE_MODULES="ocfs2 ocfs2_stack_o2cb ocfs2_dlmfs"
exec bash "$(dirname "$0")/build-systemd.sh" "$@"
