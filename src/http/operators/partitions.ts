// The routes that show and change the partition map, and the balancer. They check the shape of a
// body; the node checks its values.

import * as v from 'valibot';
import { invalidArgument, isKommanderError } from '../../base/errors.ts';
import { checkedLimits } from '../../cluster/named-logs.ts';
import { type HttpAnswer, jsonAnswer, parseQuery, type RouteContext } from '../../net/index.ts';
import type { BalanceStep } from '../../node/shared/api/balance.ts';
import type { PartitionChange, PartitionInfo } from '../../node/shared/api/map.ts';
import type { HttpContext, Served } from '../group.ts';
import { pagePartitions } from '../limits.ts';
import type {
  BalanceJson,
  ChangeJson,
  MoveJson,
  PartitionJson,
  PartitionsJson,
  PlacementJson,
  RetentionJson,
} from './json/partitions.ts';
import { withheld } from './limited-views.ts';
import { stepsJson } from './node.ts';
import { optionsOf, someFlag, someNumber, someText } from './options.ts';
import { surveyLogs, surveyMembers } from './partition-survey.ts';
import { pageOf } from './status.ts';

/** `checkedLimits` has the rules, and says what is wrong. */
const anyLimits = v.exactOptional(v.unknown());
const changeFields = { plan: someFlag, timeoutMs: someNumber };
const placementFields = {
  replicationFactor: someNumber,
  labels: v.exactOptional(v.array(v.string('a list of strings'), 'a list of strings')),
  ...changeFields,
};

export async function getPartitions(served: Served, context: RouteContext): Promise<HttpAnswer> {
  const { node, keyCounts } = served;
  const { fromPartition, limit } = pageOf(context, pagePartitions);
  const status = node.status({ fromPartition: Math.max(1, fromPartition), limit });
  const { version, keyRouting, partitions, changes } = node.partitionMap();
  const { state } = status;
  // A node that the cluster refuses has only the initial map, which may be outdated.
  const listed = state === 'refused' ? [] : partitions;
  const page = listed.filter(({ partitionId }) => partitionId >= fromPartition).slice(0, limit);
  const keyPartitions =
    state === 'running' ? page.filter(({ machine, name }) => (machine ?? name) === undefined) : [];
  const ids = keyPartitions.map(({ partitionId }) => partitionId);
  const [{ members }, sizes, extents] = await Promise.all([
    surveyMembers(node, status, context.signal),
    keyCounts?.survey(ids, context.signal),
    surveyLogs(node, status),
  ]);
  const known = new Set(node.partitionIds());
  const localStateBytes = new Map(
    status.partitions.map((each) => [each.partitionId, each.stateBytes]),
  );
  return jsonAnswer(200, {
    version,
    keyRouting,
    partitions: page.map((info) => {
      const id = info.partitionId;
      const partitionMembers = known.has(id) ? members.get(id) : undefined;
      const json = partitionJson(info, served);
      // Only a key-value server has `keyCounts`. On other nodes, a range belongs to a service.
      const isOfService = keyCounts === undefined && json.range !== undefined;
      return {
        ...json,
        leader: partitionMembers && node.leaderOf(id),
        voters: partitionMembers?.voters,
        learners: partitionMembers?.learners,
        keys: sizes?.get(id)?.keyCount,
        bytes: isOfService ? localStateBytes.get(id) : sizes?.get(id)?.stateBytes,
        ...(info.name !== undefined && { firstIndex: undefined, ...extents.get(id) }),
      };
    }),
    changes: changes.map(({ kind, sourceId: source, targetId: target, phase }) => ({
      kind,
      source,
      target,
      phase,
    })),
    nextPartition: status.nextPartition,
    node: node.nodeId,
    memory: status.memory,
    ...(state !== 'running' && { state }),
  } satisfies PartitionsJson);
}

export async function createPartition(served: Served, context: RouteContext): Promise<HttpAnswer> {
  const fields = { name: someText, keep: anyLimits, ...placementFields };
  const { keep, ...options } = await optionsOf(context, fields);
  const change = await withOptionsOfBody(() =>
    served.node.createPartition({
      ...options,
      ...(keep !== undefined && { keep: checkedLimits(keep) }),
    }),
  );
  return changeAnswer(served, change);
}

export async function setRetention({ node }: Served, context: RouteContext): Promise<HttpAnswer> {
  const partition = Number(context.captured);
  const fields = { keep: anyLimits, timeoutMs: someNumber };
  const { keep: given, ...options } = await optionsOf(context, fields);
  return await withOptionsOfBody(async () => {
    const keep = checkedLimits(given);
    await node.setRetention(partition, keep, options);
    return jsonAnswer(200, { partition, keep } satisfies RetentionJson);
  });
}

/** Over HTTP, INVALID_OPTION blames the server's own options. These come from the caller. */
async function withOptionsOfBody<Result>(change: () => Promise<Result>): Promise<Result> {
  try {
    return await change();
  } catch (error) {
    if (!isKommanderError(error, 'INVALID_OPTION')) throw error;
    throw invalidArgument(error.details.option, error.message);
  }
}

export async function removePartition(served: Served, context: RouteContext): Promise<HttpAnswer> {
  const options = await optionsOf(context, changeFields);
  return changeAnswer(served, await served.node.removePartition(Number(context.captured), options));
}

export async function splitPartition(served: Served, context: RouteContext): Promise<HttpAnswer> {
  const at = v.exactOptional(v.union([v.number(), v.string()], 'a hash or a key'));
  const options = await optionsOf(context, { at, ...changeFields });
  return changeAnswer(served, await served.node.splitPartition(Number(context.captured), options));
}

export async function mergePartitions(served: Served, context: RouteContext): Promise<HttpAnswer> {
  const { source, ...options } = await optionsOf(context, { source: someNumber, ...changeFields });
  if (source === undefined)
    throw invalidArgument('body', 'the body must name the partition that ends: {"source": 2}');
  return changeAnswer(
    served,
    await served.node.mergePartitions(Number(context.captured), source, options),
  );
}

export async function placePartition({ node }: Served, context: RouteContext): Promise<HttpAnswer> {
  const partition = Number(context.captured);
  const { replicationFactor, labels = [], ...options } = await optionsOf(context, placementFields);
  // The report is fetched first, so that a failure to get it cannot hide a committed change.
  const report = await node.explainBalance({ signal: context.signal });
  const placement = { labels, ...(replicationFactor !== undefined && { replicationFactor }) };
  await node.setPlacement(partition, placement, options);
  return jsonAnswer(200, {
    partition,
    replicationFactor: replicationFactor ?? report.replicationFactor,
    candidates: report.nodes
      .filter(
        (each) => each.state !== 'leaving' && labels.every((label) => each.labels.includes(label)),
      )
      .map(({ nodeId }) => nodeId),
    balancer: report.state,
  } satisfies PlacementJson);
}

export async function getBalance({ node }: Served, context: HttpContext): Promise<HttpAnswer> {
  parseQuery(context.query, []);
  const report = await node.explainBalance({ signal: context.signal });
  return jsonAnswer(200, {
    ...report,
    nodes: report.nodes.map(({ nodeId, ...load }) => ({ node: nodeId, ...load })),
    recent: report.recent.map(moveJson),
    next: report.next.map(moveJson),
    // A move can fail with the error that has stopped a machine.
    problems:
      context.caller.access === 'full'
        ? report.problems
        : report.problems.slice(0, 1).fill(withheld),
  } satisfies BalanceJson);
}

export async function setBalance({ node }: Served, context: RouteContext): Promise<HttpAnswer> {
  const fields = { replicationFactor: someNumber, paused: someFlag };
  const { signal, ...settings } = await optionsOf(context, fields);
  if (Object.keys(settings).length === 0)
    throw invalidArgument('body', 'the body must have "replicationFactor" or "paused"');
  await node.setBalance(settings, { signal });
  return jsonAnswer(200, settings);
}

function changeAnswer(
  served: Served,
  { kind, partitionId, partitions, voters, steps }: PartitionChange,
): HttpAnswer {
  return jsonAnswer(200, {
    kind,
    partition: partitionId,
    partitions: partitions.map((info) => partitionJson(info, served)),
    voters,
    steps: stepsJson(steps),
  } satisfies ChangeJson);
}

/**
 * On a key-value server (which has `keyCounts`), the ranges of named machines are hidden: its
 * clients assume that every range belongs to the key-value store.
 */
function partitionJson(
  { partitionId, ...info }: PartitionInfo,
  { keyCounts }: Served,
): PartitionJson {
  return {
    partition: partitionId,
    ...info,
    ...(info.machine && keyCounts && { range: undefined }),
  };
}

function moveJson({ partitionId, ...step }: BalanceStep): MoveJson {
  return { partition: partitionId, ...step };
}
