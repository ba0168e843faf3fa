// `kommander explain`: asks a node what is wrong with its cluster, or with one partition.

import { existsSync } from 'node:fs';
import type { Command } from 'commander';
import { isKommanderError } from '../../base/errors.ts';
import { queryOf as queryText } from '../../client/protocol/paths.ts';
import type { Explanation } from '../../index.ts';
import { badOption, partitionIn } from '../arguments.ts';
import { addClusterCommand } from '../command.ts';
import { callRoute } from '../remote/requests.ts';
import { targetOf } from '../remote/target.ts';
import { ErrorOfLines } from '../terminal/failure.ts';
import { show } from '../terminal/output.ts';
import { explanationText } from '../text/explain.ts';

const columnsMax = 120;

export function addExplainCommand(program: Command): void {
  const command = addClusterCommand(program, {
    name: 'explain',
    summary: 'say what is wrong, why, and what to do',
    description:
      'Collects the reports of all nodes and names what is wrong, root causes first, each with its evidence and the next step. ' +
      'For a partition it also says who leads, what writes wait for, and what keeps the log. It needs no quorum and changes nothing.',
    examples: {
      'What is wrong with the cluster?': 'kommander explain --url a:7101,b:7101,c:7101',
      'Why has partition 3 no leader, or such a long log?': 'kommander explain 3',
      'Why does a write of this key wait?': 'kommander explain --for-key orders/17',
    },
  })
    .argument('[PARTITION]', 'explain only this partition')
    .option('--for-key <KEY>', 'explain the partition of this key')
    .option('--service <NAME>', 'the service that has the key, or whose only partition is meant');
  command.action(async (partition: string | undefined, flags: ExplainFlags) => {
    const path = `/v1/explain${queryOf(partition, flags)}`;
    const explanation = await callRoute<Explanation>(targetOf(command), path).catch(withAdvice);
    const columns = process.stdout.columns
      ? Math.min(process.stdout.columns, columnsMax)
      : undefined;
    show(command, explanation, (json) => explanationText(json, columns));
  });
}

interface ExplainFlags {
  readonly forKey?: string;
  readonly service?: string;
  readonly key?: string;
  readonly certificate?: string;
}

function queryOf(
  partition: string | undefined,
  { forKey, service, key, certificate }: ExplainFlags,
): string {
  if (key !== undefined && certificate === undefined && !existsSync(key))
    throw badOption(
      '--key',
      key,
      'it names the key file of --certificate; did you mean --for-key?',
    );
  const named = forKey ?? service;
  if (named === undefined)
    return partition === undefined ? '' : `?partition=${partitionIn(partition)}`;
  if (partition !== undefined)
    throw badOption(
      forKey === undefined ? '--service' : '--for-key',
      named,
      'name a partition or a key, not both',
    );
  return queryText({ key: forKey, machine: service });
}

function withAdvice(error: unknown): never {
  if (!isKommanderError(error, 'TRANSPORT_FAILED')) throw error;
  throw new ErrorOfLines(
    `${error.message}\nAny other member can explain the cluster: name it with --url. If this node has ended, the end of its log says why`,
    { code: error.code, details: error.details },
  );
}
