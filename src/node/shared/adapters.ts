// Wraps the adapters that users supply, whose methods may throw or reject unexpectedly. A frame
// that caused an exception counts as lost. An exception of the store counts as a failed operation,
// which stops the replica or the node. A failing clock is replaced by the system's clock. State
// machines, discovery and listeners are guarded where they are called.

import { AssertionError, must } from '../../base/assert.ts';
import { KommanderError } from '../../base/errors.ts';
import { onRejection } from '../../base/thenables.ts';
import { asError, messageOf } from '../../base/thrown.ts';
import type { Clock, Timer } from '../../ports/clock.ts';
import type { Observer } from '../../ports/observer.ts';
import type { SnapshotStore, SnapshotWriter } from '../../ports/snapshot-store.ts';
import type { Transport } from '../../ports/transport.ts';
import { noWalStats, type Wal } from '../../ports/wal.ts';
import { systemClock } from '../../time/system-clock.ts';

/** Logs the first failure of each method of an adapter, and the first failure after a success. */
function failureReporter(
  observe: Observer,
  adapter: 'transport' | 'clock' | 'wal',
): {
  readonly onFailure: (method: string, error: unknown) => void;
  readonly onSuccess: (method: string) => void;
  /** Calls an optional getter of the adapter. If it throws, logs that and returns undefined. */
  readonly tryGet: <Fact>(method: string, get: () => Fact) => Fact | undefined;
} {
  const failing = new Set<string>();
  const onFailure = (method: string, error: unknown): void => {
    if (failing.has(method)) return;
    failing.add(method);
    observe({ level: 'error', name: 'adapter-failed', fields: { adapter, method, error } });
  };
  return {
    onFailure,
    tryGet(method, get) {
      try {
        const fact = get();
        failing.delete(method);
        return fact;
      } catch (error) {
        onFailure(method, error);
        return undefined;
      }
    },
    onSuccess(method) {
      if (failing.size > 0) failing.delete(method);
    },
  };
}

/** If `send` throws, the frame counts as dropped. */
export function guardedTransport(transport: Transport, observe: Observer): Transport {
  const { onFailure, onSuccess, tryGet } = failureReporter(observe, 'transport');
  const ask = transport.ask?.bind(transport);
  return {
    frameBytesMax: transport.frameBytesMax ?? Number.POSITIVE_INFINITY,
    ...(ask && { ask }),
    open: async (context) => transport.open(context),
    setPeer(peer, endpoint) {
      try {
        onRejection(transport.setPeer(peer, endpoint), (error) => onFailure('setPeer', error));
        onSuccess('setPeer');
      } catch (error) {
        // The adapter rejects a malformed endpoint: this is its answer, not a failure.
        if (error instanceof KommanderError) throw error;
        onFailure('setPeer', error);
      }
    },
    send(peer, lane, frame, sent) {
      try {
        const isSent = transport.send(peer, lane, frame, sent);
        if (typeof isSent !== 'boolean') onRejection(isSent, (error) => onFailure('send', error));
        else onSuccess('send');
        return isSent;
      } catch (error) {
        onFailure('send', error);
        return false;
      }
    },
    failureOf: (peer) => tryGet('failureOf', () => transport.failureOf?.(peer)),
    certificate: () => tryGet('certificate', () => transport.certificate?.()),
    _reconnectMs: transport._reconnectMs,
    _certificates: () => transport._certificates?.(),
    _aliases: () => transport._aliases?.() ?? [],
    close: async () => transport.close(),
  };
}

/** Turns synchronous exceptions into rejections, as the `Wal` interface requires. */
export function guardedWal(wal: Wal, observe: Observer): Wal {
  const { tryGet } = failureReporter(observe, 'wal');
  let stats = noWalStats;
  return {
    durable: wal.durable,
    snapshots: guardedSnapshots(wal),
    open: async (events) => wal.open(events),
    write(batch) {
      // An `async` function would delay every write by two more microtasks.
      try {
        return Promise.resolve(wal.write(batch));
      } catch (error) {
        return Promise.reject(asError(error));
      }
    },
    read: async (range) => wal.read(range),
    stats() {
      stats = tryGet('stats', () => wal.stats()) ?? stats;
      return stats;
    },
    space: () => tryGet('space', () => wal.space?.()),
    blockedMs: () => tryGet('blockedMs', () => wal.blockedMs?.()) ?? 0,
    _freedUnitBytes: wal._freedUnitBytes ?? 0,
    _allowLastingLogs: () => wal._allowLastingLogs?.(),
    close: async () => wal.close(),
  };
}

/** Reads `wal.snapshots` at each call, since a store may have it only while it is open. */
function guardedSnapshots(wal: Wal): SnapshotStore {
  return {
    create: async (name) => guardedWriter(await withWalErrors(() => wal.snapshots.create(name))),
    async resume(name) {
      const writer = await withWalErrors(() => wal.snapshots.resume(name));
      return writer === undefined ? undefined : guardedWriter(writer);
    },
    async open(name, expected) {
      const reader = await withWalErrors(() => wal.snapshots.open(name, expected));
      return {
        read: (...range) => withWalErrors(() => reader.read(...range)),
        close: () => withWalErrors(() => reader.close()),
      };
    },
    list: () => withWalErrors(() => wal.snapshots.list()),
    remove: (name) => withWalErrors(() => wal.snapshots.remove(name)),
  };
}

function guardedWriter(writer: SnapshotWriter): SnapshotWriter {
  return {
    get byteLength() {
      return writer.byteLength;
    },
    append: (bytes) => withWalErrors(() => writer.append(bytes)),
    finish: () => withWalErrors(() => writer.finish()),
    suspend: () => withWalErrors(() => writer.suspend()),
    discard: () => withWalErrors(() => writer.discard()),
  };
}

/** @throws WAL_FAILED in place of errors that the `SnapshotStore` interface does not define */
async function withWalErrors<Result>(call: () => Promise<Result>): Promise<Result> {
  try {
    return await call();
  } catch (error) {
    if (error instanceof KommanderError || error instanceof AssertionError) throw error;
    throw new KommanderError(
      `the log store failed to access a snapshot: ${messageOf(error)}; see the cause`,
      {
        code: 'WAL_FAILED',
        cause: error,
      },
    );
  }
}

/** Falls back to the system's clock if `clock` fails: without time, no caller gets an answer. */
export function guardedClock(clock: Clock, observe: Observer): Clock {
  if (clock === systemClock) return clock;
  const { onFailure, onSuccess } = failureReporter(observe, 'clock');
  function attempt<Result>(
    method: keyof Clock,
    call: () => Result,
    fallback: () => Result,
  ): Result {
    try {
      const result = call();
      onSuccess(method);
      return result;
    } catch (error) {
      onFailure(method, error);
      return fallback();
    }
  }
  const hold = clock.keepAlive?.bind(clock);
  let lastMs = 0;
  /** Time of the first failed reading since the last good one, on the system's clock. */
  let failedAtMs: number | undefined;
  // Every call of the node reads the time, so the hot methods avoid `attempt` and its closures.
  return {
    monotonicMs() {
      try {
        const readMs = clock.monotonicMs();
        if (!Number.isFinite(readMs)) throw notFinite('monotonicMs', readMs);
        lastMs = readMs;
        failedAtMs = undefined;
        onSuccess('monotonicMs');
        return readMs;
      } catch (error) {
        onFailure('monotonicMs', error);
        failedAtMs ??= systemClock.monotonicMs();
        return lastMs + systemClock.monotonicMs() - failedAtMs;
      }
    },
    wallMs() {
      try {
        const readMs = clock.wallMs();
        if (!Number.isFinite(readMs)) throw notFinite('wallMs', readMs);
        onSuccess('wallMs');
        return readMs;
      } catch (error) {
        onFailure('wallMs', error);
        return systemClock.wallMs();
      }
    },
    setTimer: (delayMs, callback) =>
      attempt(
        'setTimer',
        () => guardedTimer(clock.setTimer(delayMs, callback), onFailure),
        () => systemClock.setTimer(delayMs, callback),
      ),
    defer(callback) {
      try {
        clock.defer(callback);
        onSuccess('defer');
      } catch (error) {
        onFailure('defer', error);
        systemClock.defer(callback);
      }
    },
    ...(hold && {
      keepAlive: () =>
        attempt(
          'keepAlive',
          () => guardedTimer(hold(), onFailure),
          () => must(systemClock.keepAlive?.(), 'the system clock has keepAlive()'),
        ),
    }),
  };
}

function notFinite(method: keyof Clock, value: number): RangeError {
  return new RangeError(`${method}() returned ${value}`);
}

function guardedTimer(timer: Timer, failed: (method: string, error: unknown) => void): Timer {
  return {
    cancel() {
      try {
        timer.cancel();
      } catch (error) {
        failed('cancel', error);
      }
    },
  };
}
