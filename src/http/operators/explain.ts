// GET /v1/explain and GET /v1/cluster. They answer with 200 whatever they find, also before the
// server has a node.

import { promisify } from 'node:util';
import { gzip } from 'node:zlib';
import {
  jsonAnswer,
  parseInteger,
  parseQuery,
  type RouteContext,
  type WholeAnswer,
} from '../../net/index.ts';
import type {
  ClusterOverview,
  ExplainOptions,
  Explanation,
} from '../../node/shared/api/diagnosis.ts';
import type { HttpRoute, Served } from '../group.ts';
import { limitedExplanation, limitedOverview } from './limited-views.ts';
import { startingFindings } from './startup-diagnosis.ts';

const acceptsGzip = /\bgzip\b(?!\s*;\s*q=0(?:\.0*)?\s*(?:,|$))/i;

export const explainRoute: HttpRoute = {
  isForOperators: true,
  async answer({ node, namedMachines }, context) {
    const options = explainOptionsOf(context);
    const { key, machine = key === undefined ? undefined : onlyMachineOf(node) } = options;
    const explanation = await node.explain({ ...options, machine });
    const isFull = context.caller.access === 'full';
    return jsonAnswer(200, isFull ? explanation : limitedExplanation(explanation, namedMachines));
  },
  answerStarting(start, context) {
    explainOptionsOf(context);
    const { nodeId } = start;
    const findings = startingFindings(start);
    return jsonAnswer(200, { nodeId, reportedBy: [nodeId], findings } satisfies Explanation);
  },
};

export const clusterRoute: HttpRoute = {
  isForOperators: true,
  async answer({ node, namedMachines }, { query, headers, caller }) {
    parseQuery(query, []);
    const overview = await node.overview();
    const answer = jsonAnswer(
      200,
      caller.access === 'full' ? overview : limitedOverview(overview, namedMachines),
    );
    return acceptsGzip.test(String(headers['accept-encoding'])) ? compressed(answer) : answer;
  },
  answerStarting: (start) =>
    jsonAnswer(200, {
      nodeId: start.nodeId,
      clusterId: undefined,
      findings: startingFindings(start),
      nodes: [],
      partitions: [],
    } satisfies ClusterOverview),
};

/** The rows of 10,000 partitions are 2 MB, and the dashboard asks for them again and again. */
async function compressed({ status, body }: WholeAnswer): Promise<WholeAnswer> {
  const headers = {
    'content-type': 'application/json',
    'content-encoding': 'gzip',
    vary: 'accept-encoding',
  };
  return { status, headers, body: await promisify(gzip)(body, { level: 1 }) };
}

/** @throws INVALID_ARGUMENT */
function explainOptionsOf({ query }: RouteContext): ExplainOptions {
  const { partition, key, machine } = parseQuery(query, ['partition', 'key', 'machine']);
  const range = { min: 0, max: Number.MAX_SAFE_INTEGER };
  return { partitionId: parseInteger('partition', partition, range), key, machine };
}

/** The name of the machine that has all partitions with keys, if there is one. */
function onlyMachineOf(node: Served['node']): string | undefined {
  const owners = node.partitionMap().partitions.filter(({ range }) => range !== undefined);
  const names = new Set(owners.map(({ machine }) => machine));
  return names.size === 1 ? [...names][0] : undefined;
}
