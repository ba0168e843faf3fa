// Formats the output of `kommander upgrade`. A generation is the number of a release.
// `wayBack` says how far the cluster can still be downgraded.

import { durationText } from '../../base/wording.ts';
import type {
  CancelledTimersJson,
  FeatureJson,
  MachineJson,
  NodeJson,
  RunningJson,
  UpgradeJson,
} from '../../http/operators/json/upgrade.ts';
import type { Wire } from '../remote/wire.ts';
import { alignedLines, linesText } from '../terminal/table.ts';

export function upgradeText(status: Wire<UpgradeJson>): string {
  const nodes = status.nodes.map((each) => [
    each.isUp ? each.node : `${each.node} (down)`,
    each.version ?? '-',
    `${each.generation ?? '?'}${each.holdGeneration ? `, holds ${each.holdGeneration}` : ''}`,
    verdictOf(each),
  ]);
  const features = status.features.map((each) => [
    each.title,
    `${each.generation}`,
    each.endsWayBack ? 'yes' : 'no',
    stateOf(each),
  ]);
  return linesText([
    ...alignedLines([['node', 'version', 'generation', 'restart'], ...nodes]),
    '',
    ...alignedLines([['feature', 'since', 'prevents downgrade', 'state'], ...features]),
    '',
    ...downgradeLines(status),
    ...(status.machines ?? []).flatMap(machineLines),
  ]);
}

export function restartText(node: Wire<NodeJson>): string {
  return linesText([`a restart of ${node.node} is ${verdictOf(node)}`]);
}

export function cancelledText({ service, command, build }: Wire<CancelledTimersJson>): string {
  return linesText([
    `the next switch of ${service} to build ${build} cancels all timers of ${command}, also those that are set until then`,
    'this cannot be undone; to follow the switch, run: kommander upgrade status',
  ]);
}

function verdictOf({ restart: { isSafe, reason } }: Wire<NodeJson>): string {
  return isSafe ? 'safe' : `not safe: ${reason}`;
}

const reasonTexts = {
  earlierRelease: 'earlier release',
  unheard: 'release unknown',
  hold: '--hold-generation',
} as const;

function stateOf({ state, heldBackBy }: Wire<FeatureJson>): string {
  const who = [...Map.groupBy(heldBackBy, ({ reason }) => reason)]
    .map(([reason, all]) => `${all.map(({ node }) => node).join(', ')} (${reasonTexts[reason]})`)
    .join('; ');
  if (state === 'inUse') return who === '' ? 'in use' : `in use: upgrade ${who}`;
  return state === 'heldBack' ? `held back by ${who}` : state;
}

function downgradeLines({ wayBack, features }: Wire<UpgradeJson>): string[] {
  const { generation, endedBy, isCertain, waitsFor } = wayBack;
  const ending = features.find(({ name }) => name === endedBy.at(-1));
  const featuresEndingDowngrade = features.filter(
    (each) => each.endsWayBack && each.state === 'available' && each.generation > generation,
  );
  return [
    `downgrade: possible to generation ${generation}${ending ? `; earlier ones lack ${ending.title}, which the cluster has used` : ''}`,
    !isCertain &&
      'this is not certain: some partitions have no upgraded replica that has caught up',
    waitsFor.length > 0 &&
      `do not downgrade ${waitsFor.join(', ')} until the running split or merge has ended`,
    featuresEndingDowngrade.length > 0 &&
      `the first use of an available feature can make that impossible; --hold-generation ${generation} prevents that`,
  ].filter((line) => line !== false);
}

function runningLine({
  node,
  partition,
  version,
  stage,
  elapsedMs,
  step,
}: Wire<RunningJson>): string {
  const doing = stage === 'trial' ? 'tries the migration of' : 'migrates';
  return `  ${node} ${doing} partition ${partition} to version ${version}, for ${durationText(elapsedMs)} so far${step === undefined ? '' : `; ${step}`}`;
}

function machineLines(json: Wire<MachineJson>): string[] {
  const { machine, nodes, versions, heldBackBy, progress, builds = [], isBuiltIn } = json;
  const shares = versions.map(({ version, partitions: { length } }) => {
    const { build } = builds.find((each) => each.version === version) ?? {};
    const where = version === 0 ? 'no known version' : `version ${version}`;
    return `${length} ${length === 1 ? 'partition' : 'partitions'} in ${where}${build ? ` (build ${build})` : ''}`;
  });
  const codes = nodes.map(({ node, oldestVersion: from, newestVersion: to, ...rest }) => {
    const code = rest.build ? `build ${rest.build}` : from === to ? to : `${from} to ${to}`;
    return `${node} has ${code}${rest.heldVersion ? ` and holds ${rest.heldVersion}` : ''}`;
  });
  const problems = nodes.flatMap(({ node, problem }) => (problem ? `"${node}" ${problem}` : []));
  const hasBuilds = nodes.some(({ build }) => build !== undefined);
  return [
    '',
    `machine ${machine}: ${shares.join(', ')}; ${codes.join(', ')}`,
    ...(progress?.trialCount
      ? [`  dry runs: ${progress.passedCount} of ${progress.trialCount} have passed`]
      : []),
    ...(progress?.running ?? []).map(runningLine),
    ...problems.map((problem) => `  not ready: ${problem}`),
    ...heldBackBy.flatMap(({ message }) =>
      problems.includes(message) ? [] : `  held back: ${message}`,
    ),
    ...(isBuiltIn ? [] : hasBuilds ? neededBuildLines(json) : neededCodeLines(json)),
  ];
}

/** A node keeps the builds that it needs, so only a restore depends on what an image carries. */
function neededBuildLines({ builds = [], backupNeededVersion = 0 }: Wire<MachineJson>): string[] {
  const needed = builds.filter(({ version }) => version >= backupNeededVersion);
  if (backupNeededVersion === 0 || needed.length === 0) return [];
  const names = needed.map(({ version, build }) => `${build} (version ${version})`);
  return [`  the recovery points of the continuous backup need the builds ${names.join(', ')}`];
}

function neededCodeLines({
  nodes,
  neededVersion,
  backupNeededVersion,
}: Wire<MachineJson>): string[] {
  const isDeletable = nodes.some(({ oldestVersion }) => oldestVersion < (neededVersion ?? 0));
  const advice = isDeletable
    ? `the code before version ${neededVersion} may be deleted; only backups from before the switch need it`
    : `keep the code from version ${neededVersion} on`;
  return [
    `  ${neededVersion ? advice : 'delete no earlier code before all members have answered'}`,
    ...backupLines(backupNeededVersion, neededVersion ?? Infinity),
  ];
}

function backupLines(backupVersion: number | undefined, neededVersion: number): string[] {
  if (backupVersion === undefined) return [];
  if (backupVersion === 0) return ['  which versions the continuous backup needs is not known yet'];
  return backupVersion < neededVersion
    ? [
        `  older recovery points of the continuous backup need the code from version ${backupVersion} on`,
      ]
    : ['  no recovery point of the continuous backup needs earlier code'];
}
