// `kommander doctor` on the node's host: checks a node from the options of `serve`. If it turns out
// to be running, what only the node can measure is taken from its report; files and credentials are
// still checked as its next start would find them.

import { formatEndpoint, isWildcardEndpoint, parseEndpoint } from '../../base/endpoint.ts';
import { isKommanderError } from '../../base/errors.ts';
import { listed } from '../../base/wording.ts';
import { type Address, lookUpNodes, type Reply } from '../../offline/index.ts';
import { tokenVariable } from '../../server/input/variables.ts';
import type { ServeOptions } from '../../server/options/serve.ts';
import { openFilesMax } from '../../server/serve/open-files.ts';
import { checkSecurity, nodeSecurityOf } from '../../server/serve/security.ts';
import { systemClock } from '../../time/system-clock.ts';
import { sqliteDefect, supportedNodes } from '../../wal/directory/node-sqlite.ts';
import { credentialsOf } from '../remote/http-client.ts';
import { type Target, targetAt } from '../remote/target.ts';
import { checkCertificates } from './certificates.ts';
import {
  type Check,
  type Examination,
  failed,
  ok,
  problemOf,
  unchecked,
  warning,
} from './check.ts';
import { judgeCluster, judgeSize } from './cluster.ts';
import { checkDirectory } from './directory.ts';
import { checkMemory } from './memory.ts';
import { configuredPeers, judgeReplies, withoutFormerMembers } from './peers.ts';
import { checkLoopback, checkPorts } from './ports.ts';
import { examineRunning } from './running-node.ts';
import { judgeFiles } from './verdicts.ts';

export async function examineLocally(options: ServeOptions): Promise<Examination> {
  const { nodeId } = options;
  const settings = await checkSettings(options);
  const areSettingsValid = settings.verdict !== 'failed';
  const directory = await checkDirectory(options);
  const ports = await checkPorts(options);
  // The node runs if a port is taken and its log store is open. With `--wal memory` there is no
  // store on disk, so the node is asked.
  const isRunning =
    ports.some(({ verdict }) => verdict === 'failed') &&
    (options.wal === 'memory'
      ? areSettingsValid && (await isNodeListening(options))
      : directory.state === 'open');
  const peers = configuredPeers(options);
  const replies = areSettingsValid ? withoutFormerMembers(await askAt(options, peers)) : [];
  const answers = replies.flatMap(({ answer }) => (isKommanderError(answer) ? [] : answer));
  const checks = [
    settings,
    ...directory.checks,
    judgeFiles(openFilesMax(), 'this shell'),
    ...(await checkCertificates(options, systemClock.wallMs())),
    ...(isRunning ? [] : ports),
    ...checkLoopback(
      options,
      peers.map(({ endpoint }) => endpoint),
    ),
    ...judgeReplies(options, replies),
    ...(areSettingsValid
      ? uncheckedPeers(options, replies)
      : [unchecked('peers', 'the settings have to be right first')]),
    judgeCluster(options, answers, directory.state === 'new' && !isRunning),
  ];
  if (isRunning)
    return { nodeId, isRunning, checks: mergeChecks(checks, await fetchNodeReport(options)) };
  checks.push(
    ...judgeSize(options, answers, directory.state === 'new'),
    ...(await checkMemory(options, directory.state)),
    directory.state === 'open'
      ? failed(
          'node',
          'a process with other ports has its log store open',
          'Stop that process, or correct --data.',
        )
      : checkRuntime(nodeId),
    unchecked(
      'ports',
      `whether other hosts reach ${options.advertise}`,
      'Run this again after the start.',
    ),
  );
  return { nodeId, isRunning, checks };
}

/** Only a warning, because a node without a state in SQLite starts and loses nothing. */
function checkRuntime(nodeId: string): Check {
  const defect = sqliteDefect();
  return defect === undefined
    ? ok('node', `checked for a start of ${nodeId} with Node.js ${process.versions.node}`)
    : warning('node', defect, `Use ${supportedNodes}.`);
}

async function checkSettings(options: ServeOptions): Promise<Check> {
  try {
    const warnings = await checkSecurity(options);
    if (warnings.length > 0) return warning('settings', warnings.join('; '));
    return ok('settings', `valid; security between nodes: ${options.security ?? 'none'}`);
  } catch (error) {
    return failed('settings', problemOf(error));
  }
}

function askAt(options: ServeOptions, addresses: readonly Address[]): Promise<Reply[]> {
  return lookUpNodes({ nodeId: options.nodeId, security: nodeSecurityOf(options) }, addresses);
}

async function isNodeListening(options: ServeOptions): Promise<boolean> {
  const replies = await askAt(options, [{ endpoint: connectableEndpoint(options.listen) }]);
  return replies.some(
    ({ answer }) => !isKommanderError(answer) && answer.nodeId === options.nodeId,
  );
}

function uncheckedPeers({ nodeId, discovery }: ServeOptions, replies: readonly Reply[]): Check[] {
  if (!discovery.startsWith('static'))
    return [unchecked('peers', 'the discovery and the nodes that it finds are not contacted')];
  if (replies.length === 0) return [unchecked('peers', 'the options name no other node')];
  const asked = new Set([nodeId, ...replies.map((each) => each.nodeId)]);
  const members = new Set<string>();
  for (const { answer } of replies) {
    if (isKommanderError(answer) || answer.kind !== 'member') continue;
    asked.add(answer.nodeId);
    for (const member of answer.roster.members) members.add(member.nodeId);
  }
  const others = [...members].filter((member) => !asked.has(member));
  return others.length === 0
    ? []
    : [unchecked('peers', `${listed(others)}: no current address in the options`)];
}

async function fetchNodeReport(options: ServeOptions): Promise<readonly Check[]> {
  const step = 'Ask it with `kommander doctor --url URL`.';
  const uncheckedItems = (['memory', 'files', 'ports', 'versions'] as const).map((name) =>
    unchecked(name, 'needs the report of the node'),
  );
  if (options.http.endsWith(':0'))
    return [
      unchecked('node', 'it runs, with its HTTP API at an unknown port', step),
      ...uncheckedItems,
    ];
  try {
    const { nodeId, checks } = await examineRunning(localTarget(options));
    if (nodeId === options.nodeId) return checks;
    return [
      failed(
        'node',
        `node ${nodeId} runs at ${options.http}`,
        'Give each node its own --http and --data.',
      ),
    ];
  } catch (error) {
    const found = `it runs, but gave no report: ${problemOf(error)}`;
    if (isKommanderError(error, 'OUTCOME_UNKNOWN'))
      return [
        failed('node', found, 'See its log, and whether its process is paused.'),
        ...uncheckedItems,
      ];
    return [unchecked('node', found, step), ...uncheckedItems];
  }
}

function localTarget(options: ServeOptions): Target {
  const {
    httpSecurity,
    httpTokenFile: tokenFile,
    tlsCa: ca,
    tlsCertificate: certificate,
    tlsKey: key,
  } = options;
  const tls = httpSecurity && {
    ...(ca && { ca }),
    ...(certificate && key && { certificate, key }),
  };
  const credentials = credentialsOf(
    { ...tls, ...(tokenFile && { tokenFile }) },
    { [tokenVariable]: options.httpToken },
  );
  return targetAt(
    `${httpSecurity ? 'https' : 'http'}://${connectableEndpoint(options.http)}`,
    credentials,
  );
}

/** The address to connect to for a listen address: a wildcard host is replaced by loopback. */
function connectableEndpoint(endpoint: string): string {
  if (!isWildcardEndpoint(endpoint)) return endpoint;
  const { host, port } = parseEndpoint(endpoint, { option: 'listen' });
  return formatEndpoint({ host: host.includes(':') ? '::1' : '127.0.0.1', port });
}

/**
 * The node's own report replaces a local check of the same name, except for failures that would
 * prevent its next start.
 */
function mergeChecks(local: readonly Check[], reported: readonly Check[]): Check[] {
  const isRefused = local.some(({ name, verdict }) => name === 'peers' && verdict === 'failed');
  const acceptedReports = reported.filter(({ name, verdict }) =>
    name === 'peers' ? !isRefused : name !== 'certificate' || verdict === 'failed',
  );
  const names = new Set(acceptedReports.map(({ name }) => name));
  const isKept = ({ name, verdict }: Check): boolean =>
    !names.has(name) || (verdict === 'failed' && name === 'cluster');
  return [...acceptedReports, ...local.filter(isKept)];
}
