// What to do after `kommander restore`: it depends on the program whose backup was restored.

import { shellWord } from '../../base/shell-word.ts';
import type { RestoreResult } from '../../index.ts';
import { withoutPassword } from '../../server/options/discovery.ts';
import type { ServeOptions } from '../../server/options/serve.ts';
import { isKeyValue, optionsText, serveCommand } from './start.ts';

/** Says whether the new cluster is read-only, and points to `--read-only` if it is not. */
export function kindText(isReadOnly: boolean): string {
  return isReadOnly
    ? 'this copy is read-only: it keeps the state of the recovery point, whichever program opens it\n'
    : 'it goes on from that recovery point: overdue timers, messages, schedules and jobs run at its start\n' +
        'to read the past as it was, restore with --read-only\n';
}

/** @param count of the runs of workflows that had not ended; undefined if that is unknown */
export function runsText(count: number | undefined): string {
  if (count === 0) return 'no run of a workflow was under way\n';
  const runs =
    count === 1
      ? '1 run of a workflow was'
      : `${count ?? 'an unknown number of'} runs of workflows were`;
  return (
    `${runs} under way; later signals and cancellations are lost, so a run may now end differently\n` +
    'start the nodes without workers (--worker false), and settle what `kommander runs list --unsettled` lists;\n' +
    'see "Settle the runs of workflows" in docs/operate/backup-and-recovery.md\n'
  );
}

/** @param flags further flags of the command that starts the node */
export function restoredText(
  { clusterId, partitions, machines = [] }: RestoreResult,
  { nodeId, data = '', members = [], discovery }: ServeOptions,
  flags: readonly string[],
): string {
  const node = { nodeId, data, partitions, members, machines };
  const found =
    discovery === 'static' ? '' : ` --discovery ${shellWord(withoutPassword(discovery))}`;
  const command = serveCommand(node, flags) + found;
  const restored = `restored node ${nodeId} of cluster ${clusterId}, which needs a new destination for its own backup;\nwhen every member is restored, start it`;
  if (isKeyValue(machines)) return `${restored} with its --security and\n  ${command}\n`;
  return (
    `${restored} with your program,\nwhich has ${machines.join(', ')} in the option machines. Give openNode its secret, and\n` +
    `  ${optionsText(node)}\nOr run the file that exports these services:\n  ${command}\n`
  );
}

/** For a node that is to run alone, perhaps beside the cluster. */
export function singleText(
  restored: RestoreResult,
  options: ServeOptions,
  { isReadOnly, flags }: { readonly isReadOnly: boolean; readonly flags: readonly string[] },
): string {
  const { clusterId, partitions, machines = [] } = restored;
  const caution = isReadOnly ? '' : '; start no worker, which would repeat real work';
  const { nodeId, data = '', members = [] } = options;
  const head = `restored a single node, as cluster ${clusterId}; do not give it the old backup's destination\n`;
  if (isKeyValue(machines))
    return `${head}start it with\n  ${serveCommand({ nodeId, data, partitions, members, machines })}\n`;
  return (
    `${head}to look into it, serve a file that exports ${machines.join(', ')}, at a free port:\n` +
    `  kommander serve FILE --data ${[shellWord(data), ...flags].join(' ')} --http 127.0.0.1:7104\n` +
    `or give openNode these machines, and data: ${JSON.stringify(data)}${caution}\n`
  );
}
