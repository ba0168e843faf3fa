// Reads a database's file as a snapshot, while writes continue. That works because commits go to
// the write-ahead log, and the file changes only in a checkpoint. So the two take turns.

import { closeSync, fstatSync, openSync } from 'node:fs';
import { pathToFileURL } from 'node:url';
import { UntypedKommanderError } from '../base/errors.ts';
import { loadSqlite } from '../wal/directory/node-sqlite.ts';
import { createPrivateFile } from '../wal/directory/private-files.ts';
import { checkPages, copyRowsTo, diskForFullRead } from './copies.ts';
import { piecesAt, piecesOf, removeFile, removeScratch } from './files.ts';
import { isDamage, isFull } from './health.ts';
import type { Checkpoints } from './log-checkpoints.ts';
import { PageReader } from './pages/checked-pages.ts';
import type { WriteAheadLog } from './write-ahead-log.ts';

/** The snapshots of one open database. */
export class FileSnapshots {
  readonly #log: WriteAheadLog;
  readonly #checkpoints: Checkpoints;
  readonly #pageReader = new PageReader();

  constructor(log: WriteAheadLog, checkpoints: Checkpoints) {
    this.#log = log;
    this.#checkpoints = checkpoints;
  }

  /**
   * Yields the database's file in chunks. The first chunk is empty, and says that the state of the
   * snapshot is fixed; the connection must not write before that.
   *
   * A snapshot must not spread damage, so `checkedPages` checks each page as it is read. If that
   * refuses the file, SQLite copies and checks it instead, and the copy is sent. If no copy can be
   * made, the file itself is checked and sent.
   *
   * @throws PARTITION_BUSY the file is intact, but was refused after some chunks had been yielded;
   *   the next snapshot succeeds
   */
  async *read(): AsyncGenerator<Uint8Array> {
    const unlock = await this.#log.acquireLock();
    const files = this.#log.files;
    const { disk, path, scratchPath, copyPath } = files;
    let hasAllCommits = true;
    let descriptor = this.#log.fileDescriptor;
    let hasLock = true;
    const releaseLock = async (): Promise<void> => {
      if (!hasLock) return;
      hasLock = false;
      if (descriptor !== this.#log.fileDescriptor) closeSync(descriptor);
      this.#log.unpin();
      await (hasAllCommits ? Promise.resolve() : removeScratch(files)).finally(unlock);
    };
    try {
      hasAllCommits = await this.#checkpoints.finish();
      const reader = this.#log.pin();
      yield new Uint8Array();
      // If another program still reads an older state, the checkpoint could not bring the file up
      // to date. The pinned connection sees the present state, so copy that to a scratch file.
      if (!hasAllCommits) {
        createPrivateFile(scratchPath);
        await this.#log.track(() => loadSqlite().backup(reader, scratchPath));
      }
      const sourcePath = hasAllCommits ? path : scratchPath;
      if (!hasAllCommits) descriptor = openSync(scratchPath, 'r');
      // Opened in this way, the file is read without the log.
      const uri = `${pathToFileURL(sourcePath).href}?immutable=1`;
      const read: typeof disk.read = (...given) => this.#log.track(() => disk.read(...given));
      const byteCount = fstatSync(descriptor).size;
      const progress = yield* this.#pageReader.tryRead({ uri, descriptor, byteCount, read });
      if (progress === 'all') return;
      const isCopied = await this.#tryCopy(uri);
      if (!isCopied)
        await this.#log.track(() => checkPages(diskForFullRead(files).copy, sourcePath));
      if (progress === 'some')
        throw new UntypedKommanderError(
          `the database ${path} gave no snapshot: its pages must be copied in another way; try again`,
          { code: 'PARTITION_BUSY' },
        );
      if (isCopied) await releaseLock();
      yield* isCopied ? piecesAt(files, copyPath) : piecesOf({ read }, descriptor);
    } finally {
      await releaseLock();
      await removeFile(files, copyPath);
    }
  }

  /** @returns false if the pages must be sent as they are, mostly for lack of space */
  async #tryCopy(source: string): Promise<boolean> {
    const files = this.#log.files;
    await removeFile(files, files.copyPath);
    this.#log.connection.check();
    if (!this.#log.hasSpaceForCopies()) return false;
    const isShrinkable = this.#log.pragma('auto_vacuum') > 0;
    try {
      await this.#log.track(() =>
        copyRowsTo(files, { source, target: files.copyPath, isShrinkable }),
      );
      return true;
    } catch (error) {
      if (!isFull(error, files) && isDamage(error)) throw error;
      await removeFile(files, files.copyPath);
      return false;
    }
  }
}
