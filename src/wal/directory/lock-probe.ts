// Asks Linux whether this process still has its record lock on a file. `fcntl` does not tell a
// process about its own locks, but `/proc/self/fdinfo` lists each lock with the descriptor that
// took it.

import { closeSync, fstatSync, openSync, readdirSync, readSync, statSync } from 'node:fs';

export interface LockProbe {
  isHeld(): boolean;
  close(): void;
}

/** This buffer holds all lines up to the first lock. */
const text = Buffer.alloc(256);

/**
 * A probe for the lock that this process has on `file` now; undefined if the system does not tell.
 */
export function openLockProbe(file: string): LockProbe | undefined {
  try {
    const { dev, ino } = statSync(file, { bigint: true });
    for (const name of readdirSync('/proc/self/fd')) {
      if (!isDescriptorOf(Number(name), { dev, ino })) continue;
      const info = openSync(`/proc/self/fdinfo/${name}`, 'r');
      const isHeld = (): boolean =>
        text.toString('latin1', 0, readSync(info, text, 0, text.length, 0)).includes('\nlock:');
      if (isHeld()) return { isHeld, close: () => closeSync(info) };
      closeSync(info);
    }
  } catch {
    // There is no `/proc`, or this process may not read it.
  }
  return undefined;
}

function isDescriptorOf(fd: number, file: { readonly dev: bigint; readonly ino: bigint }): boolean {
  try {
    const { dev, ino } = fstatSync(fd, { bigint: true });
    return dev === file.dev && ino === file.ino;
  } catch {
    // The descriptor was closed since the listing.
    return false;
  }
}
