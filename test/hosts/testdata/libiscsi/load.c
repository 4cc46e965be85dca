// load URL - write and verify 64 MiB of a logical unit through libiscsi, until the standard input ends. libiscsi keeps its
// default settings. The exit status is 0 if every command was GOOD and every read returned the last write.
#include <iscsi/iscsi.h>
#include <iscsi/scsi-lowlevel.h>
#include <poll.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { DEPTH = 16, SLOT = 512 << 10, SLOTS = 8, SECTOR = 512 };

// A worker has one command in flight. It reads one of its slots, overwrites it, and continues with the next.
static struct worker {
	int id, slot, writing;
	uint64_t version[SLOTS]; // 0: never written
	uint64_t data[SLOT / 8];
} workers[DEPTH];

static struct iscsi_context *iscsi;
static int lun, running, stopping;
static uint64_t writes, verified;

static void fail(const char *what) {
	printf("%s: %s\n", what, iscsi_get_error(iscsi));
	exit(1);
}

// length is mostly 4 KiB. The largest writes need R2Ts.
static uint32_t length(struct worker *w) { return w->id == 0 ? SLOT : w->id < 4 ? 64 << 10 : 4096; }

static void fill(struct worker *w) {
	for (uint32_t i = 0; i < length(w) / 8; i++)
		w->data[i] = w->version[w->slot] ? w->version[w->slot] << 20 | i : 0;
}

static void start(struct worker *w);

static void done(struct iscsi_context *context, int status, void *command, void *worker) {
	struct scsi_task *task = command;
	struct worker *w = worker;
	if (status != SCSI_STATUS_GOOD)
		fail(w->writing ? "write" : "read");
	if (w->writing) {
		w->slot = (w->slot + 1) % SLOTS;
	} else {
		fill(w);
		if (task->datain.size != (int)length(w) || memcmp(task->datain.data, w->data, length(w)) != 0)
			fail("a read returned other data than the last write");
		verified++;
	}
	scsi_free_scsi_task(task);
	w->writing = !w->writing;
	if (stopping)
		running--;
	else
		start(w);
}

static void start(struct worker *w) {
	uint64_t lba = (uint64_t)(w->id * SLOTS + w->slot) * (SLOT / SECTOR);
	struct scsi_task *task;
	if (w->writing) {
		w->version[w->slot] = ++writes;
		fill(w);
		task = iscsi_write16_task(iscsi, lun, lba, (unsigned char *)w->data, length(w), SECTOR, 0, 0, 0, 0, 0, done, w);
	} else {
		task = iscsi_read16_task(iscsi, lun, lba, length(w), SECTOR, 0, 0, 0, 0, 0, done, w);
	}
	if (task == NULL)
		fail("start");
}

int main(int argc, char **argv) {
	iscsi = iscsi_create_context("iqn.2026-11.dev.ashlar.test:libiscsi-load");
	struct iscsi_url *url = argc == 2 ? iscsi_parse_full_url(iscsi, argv[1]) : NULL;
	if (url == NULL)
		fail("usage: load URL");
	lun = url->lun;
	iscsi_set_targetname(iscsi, url->target);
	iscsi_set_session_type(iscsi, ISCSI_SESSION_NORMAL);
	if (iscsi_full_connect_sync(iscsi, url->portal, lun) != 0)
		fail("login");
	for (; running < DEPTH; running++) {
		workers[running].id = running;
		start(&workers[running]);
	}
	while (running > 0) {
		struct pollfd p[] = {{iscsi_get_fd(iscsi), iscsi_which_events(iscsi), 0}, {stopping ? -1 : STDIN_FILENO, POLLIN, 0}};
		if (poll(p, 2, 1000) < 0 || iscsi_service(iscsi, p[0].revents) != 0)
			fail("service");
		stopping |= p[1].revents != 0;
		usleep(2000); // leaves CPU time for the other hosts
	}
	if (iscsi_logout_sync(iscsi) != 0)
		fail("logout");
	printf("%llu writes, %llu reads verified\n", (unsigned long long)writes, (unsigned long long)verified);
	return 0;
}
