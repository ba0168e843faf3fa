// The log of a server, written with `pino`: events become JSON lines on standard error. Repeated
// warnings are combined into one with a count (`limitRepeats`). A log that cannot be written does
// not block the node.

import { write, writeSync } from 'node:fs';
import { pino, stdSerializers } from 'pino';
import { limitRepeats, type Observer } from '../../index.ts';
import { systemClock } from '../../time/system-clock.ts';
import type { LogLevel } from '../options/serve-table.ts';
import { logWriter } from './log-writer.ts';

const standardError = 2;

export interface Log {
  readonly observer: Observer;
  /**
   * For the answer to an operator's signal: it is written at once, and at every level but `silent`.
   */
  readonly answer: Observer;
  setLevel(level: LogLevel): void;
  /**
   * Resolves when everything is written. The promise may never resolve when the reader is stuck:
   * the caller sets a time limit.
   */
  flush(): Promise<void>;
  /** Writes what can be written at once: for a process that must end now. */
  flushNow(): void;
}

/** Opens the log of this process. Every line carries `fields`. */
export function openLog(options: {
  readonly level: LogLevel;
  readonly fields: Readonly<Record<string, string>>;
}): Log {
  // Accessing the stream makes a pipe non-blocking. Otherwise a write to a full pipe would block a
  // thread, and with it the exit of the process.
  process.stderr.on('error', () => {});
  const writer = logWriter(
    {
      write: (bytes, done) => write(standardError, bytes, done),
      writeNow: (bytes) => writeSync(standardError, bytes),
    },
    { clock: systemClock, onLost: (lineCount) => logger.warn({ lineCount }, 'log-lines-lost') },
  );
  const logger = pino(
    {
      level: options.level,
      base: options.fields,
      // As plain JSON an error would lack its message, stack and cause.
      serializers: { error: stdSerializers.errWithCause },
    },
    writer,
  );
  const observer = limitRepeats(({ level, name, fields }) => logger[level](fields, name));
  return {
    observer,
    answer({ level, name, fields }) {
      if (logger.level !== 'silent') logger.child({}, { level })[level](fields, name);
    },
    setLevel(level) {
      logger.level = level;
    },
    flush() {
      observer.flush();
      return writer.flush();
    },
    flushNow() {
      observer.flush();
      writer.flushNow();
    },
  };
}
