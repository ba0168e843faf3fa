// With the option `worker`, a node runs in a thread of its own, to which only plain data can be
// sent. This file converts the node's options. The log store and the transport go as blueprints:
// the module, factory and options from which that thread makes them again. State machines,
// listeners and other functions stay with the application. The node's thread only learns that they
// exist, or gets an id by which it can call them (`channel.register`). An option that can neither
// go nor stay is refused.

import { invalidOption } from '../../base/errors.ts';
import type { NodeEvents } from '../../node/shared/api/node.ts';
import type { NodeOptions } from '../../node/shared/api/options.ts';
import { codeHashOf } from '../../node/shared/index.ts';
import type { Authenticate } from '../../ports/authenticate.ts';
import type { BackupOptions } from '../../ports/backup-store.ts';
import { fingerprintsIn } from '../../ports/fingerprints.ts';
import { guardedObserver, type Observer } from '../../ports/observer.ts';
import { blueprintOf } from '../../ports/portable.ts';
import type { PartitionId } from '../../ports/wal.ts';
import { systemClock } from '../../time/system-clock.ts';
import type { AdapterName, ChannelToThread, SentBlueprint, SentOptions } from '../protocol.ts';
import { sentAuthenticate } from './authenticate.ts';

const builtIn = { wal: 'durableWal()', transport: 'socketTransport()' } as const;
const depthMax = 16;

/** @throws INVALID_OPTION */
export function sentOptions(
  channel: ChannelToThread,
  options: NodeOptions,
): Omit<SentOptions, 'initialFields'> {
  const {
    wal,
    transport,
    discovery,
    stateMachine,
    machines = {},
    clock,
    logger,
    listeners,
    savedIndex,
    worker: _,
    memoryGauge,
    backup,
    ...plain
  } = options;
  if (clock !== undefined && clock !== systemClock)
    throw invalidOption(
      'clock',
      'cannot be used in a worker thread; omit it, or omit the option worker',
    );
  return {
    // Passing `memoryGauge` implies `memoryGuard`. The gauge stays in this thread, so set the guard
    // explicitly.
    plain: memoryGauge ? { ...plain, memoryGuard: plain.memoryGuard ?? true } : plain,
    backup: backup && sentBackup(channel, backup),
    wal: sentBlueprint(channel, 'wal', wal),
    transport: sentBlueprint(channel, 'transport', transport),
    discovery: discovery && { ...(discovery.fixedNodes && { fixedNodes: discovery.fixedNodes }) },
    hasMachines: stateMachine !== undefined,
    names: Object.entries(machines).map(([name, each]) => [
      name,
      each === stateMachine,
      codeHashOf(each),
    ]),
    fingerprints: fingerprintsIn(Object.entries(machines), stateMachine),
    savedIndex: savedIndex && channel.register(async (id: PartitionId) => savedIndex(id)),
    hasLogger: logger !== undefined,
    eventNames: Object.keys(listeners ?? {}) as (keyof NodeEvents)[],
  };
}

function sentBackup(channel: ChannelToThread, backup: BackupOptions): SentOptions['backup'] {
  const { credentials, ...rest } = backup;
  const isHook = typeof credentials === 'function';
  const plain = isHook ? rest : backup;
  if (!isPlain(plain, 0))
    throw invalidOption(
      'backup',
      'has a store or a function, which cannot reach a worker thread; give the destination as a string, or omit the option worker',
    );
  if (!isHook) return { plain, credentials: undefined };
  return {
    plain,
    credentials: channel.register(async () => {
      // A provider may return more, which need not be plain data.
      const { accessKeyId, secretAccessKey, sessionToken } = { ...(await credentials()) };
      return { accessKeyId, secretAccessKey, sessionToken };
    }),
  };
}

function sentBlueprint(
  channel: ChannelToThread,
  name: AdapterName,
  adapter: object,
): SentBlueprint {
  const blueprint = blueprintOf(adapter);
  if (blueprint === undefined)
    throw invalidOption(
      name,
      `cannot be made again in a worker thread: it is in memory, wrapped, or your own; use ${builtIn[name]}, pass your own through portable(), or omit the option worker`,
    );
  // `import.meta.url` is undefined in CommonJS that a compiler or bundler has made.
  if (typeof blueprint.module !== 'string')
    throw invalidOption(
      name,
      'was given to portable() without the URL of its module; keep that module out of your bundle, or omit the option worker',
    );
  const { logger, ...options } = blueprint.options as {
    readonly logger?: Observer;
    authenticate?: Authenticate;
  };
  const hook =
    name === 'transport' && typeof options.authenticate === 'function'
      ? sentAuthenticate(channel, options.authenticate)
      : undefined;
  if (hook !== undefined) delete options.authenticate;
  for (const [field, value] of Object.entries(options)) {
    if (!isPlain(value, 0))
      throw invalidOption(
        name,
        `was made with the option ${field}, which is not plain data and cannot reach a worker thread; omit it, or omit the option worker`,
      );
  }
  return {
    ...blueprint,
    options,
    hook,
    logger: logger && channel.register(guardedObserver(logger)),
  };
}

/** Whether `value` is plain data. A copy of any other value would lose its methods. */
function isPlain(value: unknown, depth: number): boolean {
  if (typeof value === 'function' || typeof value === 'symbol') return false;
  if (typeof value !== 'object' || value === null || ArrayBuffer.isView(value)) return true;
  const isBare = [Object.prototype, Array.prototype, null].includes(Reflect.getPrototypeOf(value));
  return (
    isBare && depth < depthMax && Object.values(value).every((each) => isPlain(each, depth + 1))
  );
}
