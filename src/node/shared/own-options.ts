// Makes the options of a node safe to copy, including the objects inside them that are copied or
// listed. Adapters, stores and clocks are only called, and stay as they are.

import { ownOptions } from '../../base/own-options.ts';
import type { BackupOptions } from '../../ports/backup-store.ts';
import type { NodeOptions } from './api/options.ts';
import { eventNames } from './events.ts';
import { nodeOptionTable } from './options.ts';

/** Their table is loaded only for a node with a backup. */
const backupNames: Record<keyof BackupOptions, true> = {
  to: true,
  keep: true,
  interval: true,
  heldBytesMax: true,
  sse: true,
  sseKmsKeyId: true,
  key: true,
  endpoint: true,
  region: true,
  credentials: true,
  timeoutMs: true,
};

/**
 * A plain copy of the options, with those that are inherited. It checks nothing.
 * @param furtherNames the options that the caller has besides those of every node
 */
export function ownNodeOptions<Options extends object | undefined>(
  given: Options,
  furtherNames: readonly string[] = [],
): Options {
  const names = [...Object.keys(nodeOptionTable), ...furtherNames];
  const options: Partial<NodeOptions> = { ...ownOptions<object | undefined>(given, names) };
  const { members, machines, holdVersions, listeners, backup } = options;
  return {
    ...options,
    ...(members && { members: ownOptions(members) }),
    ...(machines && { machines: ownOptions(machines) }),
    ...(holdVersions && { holdVersions: ownOptions(holdVersions) }),
    ...(listeners && { listeners: ownOptions(listeners, eventNames) }),
    ...(backup && { backup: ownOptions(backup, Object.keys(backupNames)) }),
  } as Options;
}
