// Which files of a folder are replayed. A folder with `testdata` is a clone of etcd/raft, of which
// only the files that are named here count. Any other has a folder for each kind of scenario.

import { existsSync, readdirSync } from 'node:fs';
import { join } from 'node:path';

export const kinds = ['quorum', 'confchange', 'interaction'] as const;
export type Kind = (typeof kinds)[number];

/** It needs etcd's lease, which counts ticks. Ours needs a clock, and is not in the core. */
const leftOutFile = 'forget_leader_read_only_lease_based.txt';

const inClone: Record<Kind, { readonly path: string; readonly names: readonly string[] }> = {
  quorum: { path: 'quorum/testdata', names: ['joint_commit', 'joint_vote', 'majority_commit'] },
  confchange: {
    path: 'confchange/testdata',
    names: [
      'joint_autoleave',
      'joint_idempotency',
      'joint_safety',
      'simple_idempotency',
      'simple_promote_demote',
      'update',
      'zero',
    ],
  },
  interaction: {
    path: 'testdata',
    names: [
      'async_storage_writes',
      'campaign',
      'checkquorum',
      'confchange_disable_validation',
      'confchange_v1_add_single',
      'confchange_v1_remove_leader',
      'confchange_v2_add_double_auto',
      'confchange_v2_add_single_auto',
      'confchange_v2_replace_leader',
      'forget_leader',
      'prevote',
      'probe_and_replicate',
      'single_node',
      'slow_follower_after_compaction',
      'snapshot_succeed_via_app_resp',
    ],
  },
};

/** The paths of the scenarios of one kind. Those of a clone are listed even if they are missing. */
export function scenariosIn(folder: string, kind: Kind): string[] {
  const { path, names } = inClone[kind];
  if (existsSync(join(folder, 'testdata')))
    return names.map((name) => join(folder, path, `${name}.txt`));
  if (!existsSync(join(folder, kind))) return [];
  return readdirSync(join(folder, kind), { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile() && !entry.name.startsWith('.') && entry.name !== leftOutFile)
    .map((entry) => join(entry.parentPath, entry.name))
    .sort();
}
