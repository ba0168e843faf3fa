// The snapshot files of one simulated node. Wraps in-memory files (`simulated-files.ts`), and adds
// the latency and the faults of the node's disk: no space, failing syncs, power loss and bit rot.

import { must } from '../../../base/assert.ts';
import type { Random } from '../../../base/random.ts';
import type { Files } from '../../../wal/files/files.ts';
import type { ProcessClock } from './process-clock.ts';
import {
  type FilesOwner,
  imageOf,
  type SimulatedFiles,
  simulatedFiles,
} from './simulated-files.ts';

export interface DiskFiles extends Pick<SimulatedFiles, 'losePower' | 'wipe'> {
  /**
   * Simulates bit rot: flips a bit of a snapshot, finished or not, whose name begins with
   * `namePrefix`.
   * @returns its name, if there is one
   */
  tryRot(namePrefix?: string): string | undefined;
  /** The names of the stored snapshots that `tryRot` has corrupted. */
  corruptedSnapshots(): string[];
  /**
   * Takes an image of the files, which no process may be using.
   * @returns a function that restores the image
   */
  takeImage(): () => void;
  /** The files as one process sees them. After the process has died, its calls have no effect. */
  attach(clock: Pick<ProcessClock, 'setTimer' | 'defer'>): Files;
}

export interface DiskFilesOptions {
  readonly random: Random;
  /** The present condition of the disk: writes fail on a full disk, and syncs on a failing one. */
  readonly state: () => 'good' | 'full' | 'failing';
  /** Milliseconds that a sync takes: drawn from [0, `syncMsMax`). 0: nothing takes time. */
  readonly syncMsMax: () => number;
  /** Whether a power loss drops unsynced writes at random, or all of them. */
  readonly unsyncedPolicy: 'chance' | 'lost';
  /** Called when a write or a sync fails because of the state. */
  readonly onFailure?: () => void;
}

export function diskFiles(options: DiskFilesOptions): DiskFiles {
  const { random } = options;
  const files = simulatedFiles(random, options.unsyncedPolicy);
  const corruptedNames = new Set<string>();
  const snapshotOf = (fileName: string): string => fileName.slice(0, fileName.lastIndexOf('.'));
  return {
    tryRot(namePrefix = '') {
      const candidates = [...files.contents()].filter(
        ([name, { byteLength }]) => name.startsWith(namePrefix) && byteLength > 0,
      );
      if (candidates.length === 0) return undefined;
      const chosen = must(candidates[random.below(candidates.length)], 'one of them');
      const [name, { byteLength }] = chosen;
      files.flipBit({ name, offset: random.below(byteLength), bit: random.below(8) });
      corruptedNames.add(snapshotOf(name));
      return snapshotOf(name);
    },
    corruptedSnapshots() {
      const present = new Set([...files.contents().keys()].map(snapshotOf));
      return [...corruptedNames].filter((name) => present.has(name));
    },
    attach: (clock) => ({
      ...files.attach(ioHooksOf(options, clock)),
      // Only the log store is locked, not its directory of snapshots, as on a real disk.
      async claim() {},
      async release() {},
    }),
    losePower: () => files.losePower(),
    takeImage() {
      const restoreImage = imageOf(files);
      const rotten = [...corruptedNames];
      return () => {
        restoreImage();
        corruptedNames.clear();
        for (const name of rotten) corruptedNames.add(name);
      };
    },
    wipe() {
      files.wipe();
      corruptedNames.clear();
    },
  };
}

/** The hooks that delay each file operation, and fail it if the disk is full or failing. */
function ioHooksOf(
  { random, state, syncMsMax, onFailure }: DiskFilesOptions,
  clock: Pick<ProcessClock, 'setTimer' | 'defer'>,
): FilesOwner {
  const isTimed = syncMsMax() > 0;
  return {
    isDead: false,
    async beforeStep(step, growthBytes) {
      const ms = step === 'sync' ? random.unit() * syncMsMax() : random.below(100) / 1_000;
      // Completes through the process's clock, like real I/O: never synchronously, and never after
      // the process has died.
      await new Promise<void>((resolve) => {
        if (isTimed) clock.setTimer(ms, resolve);
        else clock.defer(resolve);
      });
      if (state() === 'full' && growthBytes > 0) {
        onFailure?.();
        throw Object.assign(new Error('no space left on the simulated disk'), { code: 'ENOSPC' });
      }
      if (state() === 'failing' && step === 'sync') {
        onFailure?.();
        throw Object.assign(new Error('the simulated disk could not sync'), { code: 'EIO' });
      }
    },
    async afterStep() {},
  };
}
