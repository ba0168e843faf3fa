// How to start a node on a directory that `restore` or `recover` has made. Operators paste these
// commands into a shell on a bad day, so every value is quoted as the shell needs it.

import { shellWord } from '../../base/shell-word.ts';
import { memberItems } from '../../server/options/discovery.ts';
import type { ServeOptions } from '../../server/options/serve.ts';

/** A new directory, and what its node must be told. */
export interface NewNode {
  readonly nodeId: string;
  readonly data: string;
  readonly partitions: number;
  readonly members: NonNullable<ServeOptions['members']>;
  /** The names in the cluster's option `machines`. */
  readonly machines: readonly string[];
}

/** Whether the data is that of `kommander serve` without a file. */
export function isKeyValue(machines: readonly string[]): boolean {
  return machines.every((name) => name === 'recipes');
}

/** @param extraFlags further flags, each before its value */
export function serveCommand(node: NewNode, extraFlags: readonly string[] = []): string {
  const { nodeId, data, partitions, members, machines } = node;
  const flags = [
    ...['--node-id', nodeId, '--data', data, ...extraFlags],
    ...['--partitions', `${partitions}`, '--members', memberItems(members).join()],
  ];
  return `kommander serve ${isKeyValue(machines) ? '' : 'FILE '}${flags.map(shellWord).join(' ')}`;
}

/** The same as options of `openNode`. */
export function optionsText({ nodeId, data, partitions, members }: NewNode): string {
  return `nodeId: ${JSON.stringify(nodeId)}, data: ${JSON.stringify(data)}, partitions: ${partitions}, members: ${JSON.stringify(members)}`;
}
