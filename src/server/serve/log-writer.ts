// Writes the lines of a log to a target that may not accept them: a full disk, or a pipe whose
// reader is slow or has exited. The node never waits for its log: lines wait in a bounded buffer,
// failed writes are retried, and dropped lines are counted.

import type { Clock } from '../../index.ts';

/** Bytes of waiting lines, at most; further lines are dropped. */
export const waitingBytesMax = 4_194_304;
/** Bytes of one write, at most, unless a single line is longer. */
const writeBytesMax = 65_536;
/** Milliseconds until a failed write is retried. */
const retryMs = 50;
/** Attempts at the last write of a process that ends at once. */
const lastTriesMax = 5;

/** The target of the lines. Each function may write only a part. */
export interface LogTarget {
  /** Like `fs.write` without the descriptor. */
  write(bytes: Uint8Array, done: (error: Error | null, byteCount: number) => void): void;
  /** Like `fs.writeSync`. @throws the error of the system */
  writeNow(bytes: Uint8Array): number;
}

export interface LogWriter {
  /** Adds a line, which includes its line end. */
  write(line: string): void;
  /**
   * Resolves when everything is written. The promise may never resolve: the caller sets a time
   * limit.
   */
  flush(): Promise<void>;
  /**
   * Writes all waiting lines synchronously, for at most a quarter of a second: for a process that
   * ends at once.
   */
  flushNow(): void;
}

/** @param onLost called when writing works again, with the number of dropped lines */
export function logWriter(
  target: LogTarget,
  { clock, onLost }: { readonly clock: Clock; readonly onLost: (lineCount: number) => void },
): LogWriter {
  const lines: Buffer[] = [];
  let lineBytes = 0;
  let lostCount = 0;
  let isWriting = false;
  /** Bytes of a failed write, which will be retried. */
  let refused: Buffer | undefined;
  const onWritten: (() => void)[] = [];

  /** The lines of the next write. */
  function takeLines(): Buffer {
    let bytes = 0;
    const end = lines.findIndex((line) => {
      bytes += line.length;
      return bytes > writeBytesMax;
    });
    const taken = Buffer.concat(lines.splice(0, end === -1 ? lines.length : Math.max(1, end)));
    lineBytes -= taken.length;
    return taken;
  }

  function writeNext(): void {
    isWriting = lines.length > 0;
    if (isWriting) {
      writeAll(takeLines());
      return;
    }
    for (const resolve of onWritten.splice(0)) resolve();
  }

  function writeAll(bytes: Buffer): void {
    target.write(bytes, (error, byteCount) => {
      if (error !== null) {
        refused = bytes;
        clock.setTimer(retryMs, writeRefused);
        return;
      }
      if (byteCount < bytes.length) {
        writeAll(bytes.subarray(byteCount));
        return;
      }
      reportLost();
      writeNext();
    });
  }

  function writeRefused(): void {
    const bytes = refused;
    refused = undefined;
    if (bytes === undefined) writeNext();
    else writeAll(bytes);
  }

  function reportLost(): void {
    if (lostCount === 0) return;
    const lineCount = lostCount;
    lostCount = 0;
    onLost(lineCount);
  }

  return {
    write(line) {
      const bytes = Buffer.from(line);
      if (lineBytes + bytes.length > waitingBytesMax) {
        lostCount += 1;
        return;
      }
      lines.push(bytes);
      lineBytes += bytes.length;
      if (!isWriting) writeNext();
    },
    flush: () =>
      isWriting ? new Promise((resolve) => onWritten.push(resolve)) : Promise.resolve(),
    flushNow() {
      // The rest of a partly written line comes first: otherwise the next line would be unreadable
      // too.
      let rest = Buffer.concat([...(refused === undefined ? [] : [refused]), ...lines.splice(0)]);
      refused = undefined;
      lineBytes = 0;
      for (let tries = 0; rest.length > 0 && tries < lastTriesMax;) {
        try {
          rest = rest.subarray(target.writeNow(rest));
        } catch {
          // The error cannot be reported any more. Wait a little for a slow reader.
          tries += 1;
          Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, retryMs);
        }
      }
    },
  };
}
