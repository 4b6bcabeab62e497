// A file system for RocksDB that syncs the database's directory without the DB mutex.
//
// After an atomic flush, RocksDB syncs the directory of the new SST files while it holds the DB mutex. Readers need that mutex to take a
// snapshot, so a slow disk would block them. The sync must only precede the MANIFEST record that names the files, and RocksDB writes the
// MANIFEST without the mutex. So the sync moves there. docs/adr/0003-rocksdb-rows-by-revision.md has the safety argument.
//
// It also makes new files and directories private. RocksDB would leave that to the umask.

#include <sys/stat.h>

#include <memory>
#include <string>

#include "rocksdb/env.h"
#include "rocksdb/file_system.h"
#include "rocksdb/utilities/object_registry.h"

namespace {

using namespace rocksdb;

// Skips the syncs for new SST files. Those for CURRENT, OPTIONS and checkpoints have other reasons, and stay.
class DeferringDirectory : public FSDirectoryWrapper {
 public:
  using FSDirectoryWrapper::FSDirectoryWrapper;

  IOStatus FsyncWithDirOptions(const IOOptions& options, IODebugContext* debug, const DirFsyncOptions& sync) override {
    if (sync.reason == DirFsyncOptions::kNewFileSynced) return IOStatus::OK();
    return FSDirectoryWrapper::FsyncWithDirOptions(options, debug, sync);
  }
};

// Syncs its directory before each group of records. RocksDB ends a group with a sync of the file, and all SST files of a group exist
// before its first record is written.
class Manifest : public FSWritableFileOwnerWrapper {
 public:
  Manifest(std::unique_ptr<FSWritableFile> file, std::unique_ptr<FSDirectory> directory)
      : FSWritableFileOwnerWrapper(std::move(file)), directory_(std::move(directory)) {}

  IOStatus Append(const Slice& data, const IOOptions& options, IODebugContext* debug) override {
    IOStatus status = BeginGroup(options, debug);
    return status.ok() ? target()->Append(data, options, debug) : status;
  }

  IOStatus Append(const Slice& data, const IOOptions& options, const DataVerificationInfo& info, IODebugContext* debug) override {
    IOStatus status = BeginGroup(options, debug);
    return status.ok() ? target()->Append(data, options, info, debug) : status;
  }

  IOStatus Sync(const IOOptions& options, IODebugContext* debug) override {
    is_in_group_ = false;
    return target()->Sync(options, debug);
  }

  IOStatus Fsync(const IOOptions& options, IODebugContext* debug) override {
    is_in_group_ = false;
    return target()->Fsync(options, debug);
  }

 private:
  IOStatus BeginGroup(const IOOptions& options, IODebugContext* debug) {
    if (is_in_group_) return IOStatus::OK();
    IOStatus status = directory_->Fsync(options, debug);
    is_in_group_ = status.ok();
    return status;
  }

  std::unique_ptr<FSDirectory> directory_;
  bool is_in_group_ = false;
};

class DeferringFileSystem : public FileSystemWrapper {
 public:
  DeferringFileSystem() : FileSystemWrapper(FileSystem::Default()) {}

  const char* Name() const override { return "QuorateFileSystem"; }

  IOStatus NewDirectory(const std::string& path, const IOOptions& options, std::unique_ptr<FSDirectory>* directory,
                        IODebugContext* debug) override {
    IOStatus status = target()->NewDirectory(path, options, directory, debug);
    if (status.ok()) *directory = std::make_unique<DeferringDirectory>(std::move(*directory));
    return status;
  }

  IOStatus NewWritableFile(const std::string& path, const FileOptions& options, std::unique_ptr<FSWritableFile>* file,
                           IODebugContext* debug) override {
    IOStatus status = target()->NewWritableFile(path, options, file, debug);
    if (status.ok()) MakePrivate(path, 0600);
    return status.ok() ? WrapManifest(path, options, file, debug) : status;
  }

  IOStatus ReopenWritableFile(const std::string& path, const FileOptions& options, std::unique_ptr<FSWritableFile>* file,
                              IODebugContext* debug) override {
    IOStatus status = target()->ReopenWritableFile(path, options, file, debug);
    if (status.ok()) MakePrivate(path, 0600);
    return status.ok() ? WrapManifest(path, options, file, debug) : status;
  }

  IOStatus NewLogger(const std::string& path, const IOOptions& options, std::shared_ptr<Logger>* logger, IODebugContext* debug) override {
    IOStatus status = target()->NewLogger(path, options, logger, debug);
    if (status.ok()) MakePrivate(path, 0600);
    return status;
  }

  IOStatus CreateDir(const std::string& path, const IOOptions& options, IODebugContext* debug) override {
    IOStatus status = target()->CreateDir(path, options, debug);
    if (status.ok()) MakePrivate(path, 0700);
    return status;
  }

  IOStatus CreateDirIfMissing(const std::string& path, const IOOptions& options, IODebugContext* debug) override {
    return CreateDir(path, options, debug).ok() ? IOStatus::OK() : target()->CreateDirIfMissing(path, options, debug);
  }

 private:
  // Ignores a failure, because some file systems have no modes. Keeps the setgid bit, which a volume with an fsGroup relies on.
  static void MakePrivate(const std::string& path, mode_t mode) {
    struct stat found;
    if (stat(path.c_str(), &found) == 0) chmod(path.c_str(), mode | (found.st_mode & S_ISGID));
  }

  IOStatus WrapManifest(const std::string& path, const FileOptions& options, std::unique_ptr<FSWritableFile>* file,
                        IODebugContext* debug) {
    size_t name = path.rfind('/') + 1;
    if (!path.substr(name).starts_with("MANIFEST-")) return IOStatus::OK();
    std::unique_ptr<FSDirectory> directory;
    IOStatus status = target()->NewDirectory(path.substr(0, name), options.io_options, &directory, debug);
    if (status.ok()) *file = std::make_unique<Manifest>(std::move(*file), std::move(directory));
    return status;
  }
};

}  // namespace

// Makes the file system available as the option `env=quorate`. Call it once.
extern "C" void quorate_register_rocksdb_env() noexcept {
  // Never freed: RocksDB's background threads may use it until the process exits.
  Env* env = NewCompositeEnv(std::make_shared<DeferringFileSystem>()).release();
  ObjectLibrary::Default()->AddFactory<Env>("quorate", [env](const std::string&, std::unique_ptr<Env>*, std::string*) { return env; });
}
