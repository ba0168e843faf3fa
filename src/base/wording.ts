// The text formatting that a node's findings (diagnosed problems) and the command line share:
// lists, amounts, and two pieces of advice.

/** How many names of a list, or lines of evidence of one kind, are shown. */
const listedMax = 5;

/** `a, b and c`, or the first few and the number of the others. */
export function listed(names: readonly (string | number)[]): string {
  if (names.length > listedMax + 1)
    return `${names.slice(0, listedMax).join(', ')} and ${withThousandsSeparators(names.length - listedMax)} more`;
  return names.length < 2 ? names.join() : `${names.slice(0, -1).join(', ')} and ${names.at(-1)}`;
}

/** The first few lines, without duplicates. */
export function few(lines: readonly string[]): string[] {
  return [...new Set(lines)].slice(0, listedMax);
}

/** The warning of two voters. @param subject with its verb: "partition 1 has" */
export function twoVotersText(subject: string): string {
  return `${subject} two voters, which survive no failure: writes and reads stop when either node does`;
}

export const twoVotersAdvice = 'Add a third voter; with a replication factor, make it 3 or more.';

/** The same for some partitions; undefined for none. */
export function twoVotersIn(partitionIds: readonly number[]): string | undefined {
  if (partitionIds.length === 0) return undefined;
  const ids = listed(partitionIds);
  return twoVotersText(
    partitionIds.length === 1 ? `partition ${ids} has` : `partitions ${ids} have`,
  );
}

/**
 * The `Finding` for a node that lost its data. A server reports it too, before its node has opened.
 */
export function emptiedFinding(
  nodeId: string,
  evidence: readonly string[],
): { cause: 'directory-emptied'; severity: 'critical'; evidence: readonly string[] } & Record<
  'nodeId' | 'summary' | 'nextStep',
  string
> {
  return {
    cause: 'directory-emptied',
    severity: 'critical',
    nodeId,
    summary: `node ${nodeId} is refused: its data directory is empty, but it had data`,
    evidence,
    nextStep: `If its volume is not mounted, mount it and restart the node. If the data is gone, run \`kommander members readmit ${nodeId}\` at another node.`,
  };
}

export function entriesText(count: number): string {
  return count === 1 ? '1 entry' : `${withThousandsSeparators(count)} entries`;
}

export function durationText(ms: number): string {
  if (ms < 2_000) return `${Math.round(ms)} ms`;
  if (ms < 120_000) return `${Math.round(ms / 1_000)} s`;
  if (ms < 7_200_000) return `${Math.round(ms / 60_000)} min`;
  if (ms < 172_800_000) return `${Math.round(ms / 3_600_000)} h`;
  return `${Math.round(ms / 86_400_000)} days`;
}

export function sizeText(bytes: number): string {
  if (bytes < 1_048_576) return `${Math.ceil(bytes / 1_024)} KiB`;
  const mib = bytes / 1_048_576;
  return mib < 1_024 ? `${Math.round(mib)} MiB` : `${(mib / 1_024).toFixed(1)} GiB`;
}

export function timeText(wallMs: number): string {
  return new Date(wallMs).toISOString().replace(/\.\d+Z$/, 'Z');
}

function withThousandsSeparators(count: number): string {
  return String(count).replace(/\B(?=(\d{3})+$)/g, ',');
}

/**
 * For damage that `kommander wal repair` cannot fix. An older copy of the directory is no way out,
 * because it has forgotten votes and acknowledged writes.
 */
export const readmissionAdvice =
  'Move the data directory away, start the node with an empty one, and run `kommander members readmit NODE` at another node';
