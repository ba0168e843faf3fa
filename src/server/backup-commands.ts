// `kommander backup` and `kommander restore`: a copy of a running cluster in a directory, and the data directories of the
// first members of a new cluster from it. What they mean is decided in src/node/backup/.

import { mkdir } from 'node:fs/promises';
import { resolve } from 'node:path';
import type { Command } from 'commander';
import { must } from '../base/assert.ts';
import { KommanderError } from '../base/errors.ts';
import type { BackupManifest } from '../index.ts';
import { silentObserver } from '../ports/observer.ts';
import { dataNamesIn } from '../wal/ignored-names.ts';
import { addCommand, request, type Target } from './client-commands.ts';
import { isIdList, withoutPassword } from './discovery-option.ts';
import type { HttpReply } from './http-client.ts';
import type { OptionTable } from './option-table.ts';
import { print } from './output.ts';
import { readServeOptions, serveOptionTable } from './serve-options.ts';
import { checkDirectory } from './written-file.ts';

interface BackupFlags extends Target {
  readonly out: string;
}

interface RestoreFlags extends Readonly<Record<string, string | undefined>> {
  readonly from: string;
}

/** Adds the commands; `addOptions` gives a command the options of a table. */
export function addBackupCommands(
  program: Command,
  addOptions: (command: Command, table: OptionTable) => void,
): void {
  addCommand(program, 'backup', 'copy all partitions of a running cluster to a new directory')
    .requiredOption('--out <DIR>', 'directory to create; it must not exist yet')
    .action(runBackup);

  const restore = program
    .command('restore')
    .summary('fill the data directory of a first member of a new cluster from a backup')
    .description(
      'Fills the empty data directory of one first member of a new cluster from a backup. Do it for every first ' +
        'member, with the same backup and the same members, then start them with `kommander serve`. The new cluster ' +
        'has an id of its own: nodes of the old one cannot join it.',
    )
    .requiredOption('--from <DIR>', 'what `kommander backup` wrote');
  const { nodeId, members, discovery, data, wal } = serveOptionTable;
  addOptions(restore, { nodeId, members: { ...members, isRequired: true }, discovery, data, wal });
  restore.action(runRestore);
}

async function runBackup({ out, ...target }: BackupFlags): Promise<void> {
  checkDirectory(out, 'out');
  // A large copy takes long, and an interrupted one must leave nothing behind.
  const interrupted = new AbortController();
  const interrupt = (): void => interrupted.abort();
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) process.once(signal, interrupt);
  const { signal } = interrupted;
  try {
    const reply = await request(target, '/v1/backup', { method: 'POST', signal });
    const { formatTimestamp, saveBackup } = await import('../index.ts');
    const manifest = await saveBackup(received(reply, target.http), out);
    print(summary(out, manifest, formatTimestamp(manifest.timestamp)));
  } finally {
    // An answer that is not read to its end would keep this process and the node's copy alive until the node disconnects.
    interrupt();
  }
}

async function* received(reply: HttpReply, url: string): AsyncGenerator<Uint8Array, undefined> {
  try {
    yield* reply.body;
  } catch (error) {
    throw new KommanderError(
      `the connection to ${url} was lost before the backup was complete; try again`,
      {
        code: 'TRANSPORT_FAILED',
        cause: error,
      },
    );
  }
}

function summary(
  out: string,
  { partitions, nodeId, clusterId }: BackupManifest,
  time: string,
): string {
  const byteLength = partitions.reduce((sum, partition) => sum + partition.byteLength, 0);
  return (
    `backup of node ${nodeId}, cluster ${clusterId}, in ${out}\n` +
    `${partitions.length} partitions, ${byteLength} bytes, everything acknowledged by ${time}\n`
  );
}

async function runRestore({ from, ...flags }: RestoreFlags): Promise<void> {
  const options = readServeOptions({ flags, environment: process.env, needsMembers: true });
  const { nodeId, discovery, data } = options;
  const members = must(options.members, 'the options were read with needsMembers');
  if (data !== undefined) await checkEmpty(data);
  const { openWal } = await import('./serve.ts');
  const { name, wal } = await openWal(options, silentObserver);
  const { restoreBackup } = await import('../index.ts');
  const restored = await restoreBackup({ directory: from, wal, nodeId, members });
  const memberList = isIdList(members)
    ? members
    : Object.entries(members).map(([id, endpoint]) => `${id}=${endpoint}`);
  const found = discovery === 'static' ? '' : ` --discovery '${withoutPassword(discovery)}'`;
  print(
    `restored node ${nodeId} of cluster ${restored.clusterId}; when every member is, start it with its --security and\n` +
      `  kommander serve --node-id ${nodeId} --data ${data} --wal ${name} --partitions ${restored.partitions} --members ${memberList.join()}${found}\n`,
  );
}

async function checkEmpty(path: string): Promise<void> {
  const bad = (problem: string): KommanderError =>
    new KommanderError(`--data: ${path} ${problem}; restore into a new directory`, {
      code: 'INVALID_OPTION',
      details: { option: 'data', value: path },
    });
  let names: readonly string[];
  try {
    await mkdir(resolve(path), { recursive: true, mode: 0o700 });
    names = await dataNamesIn(path);
  } catch (error) {
    throw bad(`cannot be used (${error instanceof Error ? error.message : String(error)})`);
  }
  if (names.length > 0) throw bad(`is not empty (${names[0]})`);
}
