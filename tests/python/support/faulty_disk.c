// A library for LD_PRELOAD that makes file operations under $FAULTY_DISK_DATA fail, stall or slow down.
//
// faulty_disk.py controls it through these files in $FAULTY_DISK_CONTROL:
//   OPERATION      A symbolic link to "ACTION NUMBER TEXT". It applies to the paths that contain TEXT.
//   OPERATION.hit  Appears once that rule has applied.
//   synced         Gets the line "INODE LENGTH" for each sync, and "INODE 0" for each new file.
#define _GNU_SOURCE
#undef _FORTIFY_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

static char data[PATH_MAX], control[PATH_MAX / 2];

__attribute__((constructor)) static void configure(void) {
    snprintf(data, sizeof data, "%s", getenv("FAULTY_DISK_DATA"));
    snprintf(control, sizeof control, "%s", getenv("FAULTY_DISK_CONTROL"));
}

static bool is_data(const char *path) { return *data && strncmp(path, data, strlen(data)) == 0; }

// Applies the operation's rule. Returns true, and sets errno, if the operation must fail.
static bool fails(const char *operation, const char *path) {
    while (is_data(path)) {
        char name[PATH_MAX], rule[128] = "", action[16], text[64] = "";
        int number;
        snprintf(name, sizeof name, "%s/%s", control, operation);
        if (readlink(name, rule, sizeof rule - 1) < 0) break;
        if (sscanf(rule, "%15s %d %63s", action, &number, text) < 2 || !strstr(path + strlen(data), text)) break;
        syscall(SYS_mkdirat, AT_FDCWD, strcat(name, ".hit"), 0700);
        if (strcmp(action, "fail") == 0) {
            errno = number;
            return true;
        }
        usleep(number);
        if (strcmp(action, "stall") != 0) break;
    }
    return false;
}

struct file {
    struct stat status;
    char path[PATH_MAX];
};

// Returns whether the descriptor is a file or directory on the faulty disk.
static bool find(int descriptor, struct file *file) {
    if (fstat(descriptor, &file->status) != 0) return false;
    if (!S_ISREG(file->status.st_mode) && !S_ISDIR(file->status.st_mode)) return false;
    char name[64];
    snprintf(name, sizeof name, "/proc/self/fd/%d", descriptor);
    ssize_t length = readlink(name, file->path, sizeof file->path - 1);
    file->path[length < 0 ? 0 : length] = '\0';
    return is_data(file->path);
}

static void record_length(const struct stat *status) {
    char name[PATH_MAX], line[64];
    snprintf(name, sizeof name, "%s/synced", control);
    size_t length = snprintf(line, sizeof line, "%lu %ld\n", status->st_ino, status->st_size);
    int log = syscall(SYS_openat, AT_FDCWD, name, O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC, 0600);
    if (syscall(SYS_write, log, line, length) < 0) abort();
    close(log);
}

static bool write_fails(int descriptor) {
    struct file file;
    if (!find(descriptor, &file)) return false;
    // A new file may have the inode of a removed one.
    if (file.status.st_size == 0) record_length(&file.status);
    return fails("write", file.path);
}

// Writes half of the bytes before the error, as a disk does that fills up.
static ssize_t tear(int descriptor, const void *bytes, size_t length) {
    int error = errno;
    syscall(SYS_write, descriptor, bytes, length / 2);
    errno = error;
    return -1;
}

ssize_t write(int descriptor, const void *bytes, size_t length) {
    return write_fails(descriptor) ? tear(descriptor, bytes, length) : syscall(SYS_write, descriptor, bytes, length);
}

ssize_t writev(int descriptor, const struct iovec *parts, int count) {
    if (count > 0 && write_fails(descriptor)) return tear(descriptor, parts->iov_base, parts->iov_len);
    return syscall(SYS_writev, descriptor, parts, count);
}

ssize_t pwrite64(int descriptor, const void *bytes, size_t length, off64_t offset) {
    return write_fails(descriptor) ? -1 : syscall(SYS_pwrite64, descriptor, bytes, length, offset);
}

ssize_t pwritev(int descriptor, const struct iovec *parts, int count, off_t offset) {
    return write_fails(descriptor) ? -1 : syscall(SYS_pwritev, descriptor, parts, count, offset, 0L);
}

// A sync covers what was written before it began. It is only recorded, so the real disk's speed does not matter.
int fsync(int descriptor) {
    struct file file;
    if (!find(descriptor, &file)) return syscall(SYS_fsync, descriptor);
    if (fails("sync", file.path)) return -1;
    if (S_ISDIR(file.status.st_mode) && fails("sync-directory", file.path)) return -1;
    // The file may have been removed meanwhile, but the descriptor keeps its inode from being reused.
    record_length(&file.status);
    return 0;
}

int fdatasync(int descriptor) { return fsync(descriptor); }

static bool read_fails(int descriptor) {
    struct file file;
    return find(descriptor, &file) && fails("read", file.path);
}

ssize_t read(int descriptor, void *bytes, size_t length) {
    return read_fails(descriptor) ? -1 : syscall(SYS_read, descriptor, bytes, length);
}

ssize_t pread64(int descriptor, void *bytes, size_t length, off64_t offset) {
    return read_fails(descriptor) ? -1 : syscall(SYS_pread64, descriptor, bytes, length, offset);
}

// The operation "change" is everything that a read-only file system refuses. "tmpfile" opens a nameless file.
int open64(const char *path, int flags, ...) {
    va_list rest;
    va_start(rest, flags);
    int mode = (flags & O_CREAT) || (flags & O_TMPFILE) == O_TMPFILE ? va_arg(rest, int) : 0;
    va_end(rest);
    if ((flags & O_TMPFILE) == O_TMPFILE && fails("tmpfile", path)) return -1;
    if ((flags & O_ACCMODE) != O_RDONLY && fails("change", path)) return -1;
    return syscall(SYS_openat, AT_FDCWD, path, flags, mode);
}

int mkdir(const char *path, mode_t mode) {
    return access(path, F_OK) != 0 && fails("change", path) ? -1 : syscall(SYS_mkdirat, AT_FDCWD, path, mode);
}

int unlink(const char *path) { return fails("change", path) ? -1 : unlinkat(AT_FDCWD, path, 0); }

int rename(const char *from, const char *to) {
    return fails("change", from) ? -1 : renameat(AT_FDCWD, from, AT_FDCWD, to);
}
