// What to do after `kommander restore`: it depends on the program whose backup was restored.

import type { RestoreResult } from '../../index.ts';
import { memberItems, withoutPassword } from '../../server/options/discovery.ts';
import type { ServeOptions } from '../../server/options/serve.ts';

/** Says whether the new cluster stands still, and offers the other kind if it does not. */
export function kindText(isReadOnly: boolean): string {
  return isReadOnly
    ? 'this copy is read-only: it keeps the state of the cut, whichever program opens it\n'
    : 'it goes on from that cut: overdue timers, messages, schedules and jobs run at its start\n' +
        'to read the past as it was, restore with --read-only\n';
}

/** @param wal the engine of the new store */
export function restoredText(
  { clusterId, partitions, machines = [] }: RestoreResult,
  { nodeId, data, members = [], discovery }: ServeOptions,
  wal: string,
): string {
  const found = discovery === 'static' ? '' : ` --discovery '${withoutPassword(discovery)}'`;
  const flags = `--node-id ${nodeId} --data ${data} --wal ${wal} --partitions ${partitions} --members ${memberItems(members).join()}${found}`;
  const restored = `restored node ${nodeId} of cluster ${clusterId}, which needs a new place for its own backup;\nwhen every member is restored, start it`;
  if (machines.every((name) => name === 'recipes'))
    return `${restored} with its --security and\n  kommander serve ${flags}\n`;
  return (
    `${restored} with your program,\nwhich has ${machines.join(', ')} in the option machines. Give openNode its secret, and\n` +
    `  nodeId: ${JSON.stringify(nodeId)}, data: ${JSON.stringify(data)}, partitions: ${partitions}, members: ${JSON.stringify(members)}\n` +
    `Or run the file that exports these services:\n  kommander serve FILE ${flags}\n`
  );
}

/** For a node that is to run alone, perhaps beside the cluster. */
export function singleText(
  restored: RestoreResult,
  options: ServeOptions,
  isReadOnly: boolean,
): string {
  const { clusterId, partitions, machines = [] } = restored;
  const caution = isReadOnly ? '' : '; start no worker, which would repeat real work';
  const { nodeId, data, members = [] } = options;
  const head = `restored a single node, as cluster ${clusterId}; do not give it the old backup's place\n`;
  if (machines.every((name) => name === 'recipes'))
    return `${head}start it with\n  kommander serve --node-id ${nodeId} --data ${data} --partitions ${partitions} --members ${memberItems(members).join()}\n`;
  return (
    `${head}to look into it, serve a file that exports ${machines.join(', ')}, at a free port:\n` +
    `  kommander serve FILE --data ${data} --http 127.0.0.1:7104\n` +
    `or give openNode these machines, and data: ${JSON.stringify(data)}${caution}\n`
  );
}
