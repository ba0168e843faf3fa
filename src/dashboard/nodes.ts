// A card for each member, also for those that give no report.

import { html, nothing, type TemplateResult } from 'lit-html';
import { guard } from 'lit-html/directives/guard.js';
import type { ClusterOverview, NodeOverview, NodeReport } from '../index.ts';
import { actionButton } from './action-dialog.ts';
import { addNode, removeNode } from './actions.ts';
import { absentNodes, marginsOf } from './margin.ts';
import { memoryFigures } from './memory.ts';
import { icon, nodeName } from './parts.ts';
import { canAct } from './state.ts';
import type { Tone } from './verdict.ts';
import { formatAge, formatBytes, formatInteger, formatLatency, pluralize } from './words.ts';

export function nodesView(cluster: ClusterOverview): TemplateResult {
  return html`<section>
    <header><h2>Nodes</h2>${actionButton('Add a node', addNode(cluster))}</header>
    ${cluster.nodes.some(({ zone }) => zone !== undefined) ? guard([cluster, canAct()], () => zonesView(cluster)) : cards(cluster, cluster.nodes)}
  </section>`;
}

function zonesView(cluster: ClusterOverview): TemplateResult {
  const absent = absentNodes(cluster);
  const working = (assumedDown: readonly string[]): number =>
    marginsOf(cluster, assumedDown).filter(({ toleratedFailures }) => toleratedFailures >= 0)
      .length;
  const workingCount = working([]);
  const zones = [...Map.groupBy(cluster.nodes, ({ zone }) => zone)]
    .sort(([a = ''], [b = '']) => a.localeCompare(b))
    .map(([zone, nodes]) => {
      const up = nodes.map(({ nodeId }) => nodeId).filter((nodeId) => !absent.has(nodeId));
      const stoppedCount = workingCount - working(up);
      const loss =
        stoppedCount > 0
          ? `Its loss stops ${pluralize(stoppedCount, 'partition')}`
          : 'Its loss stops no partition';
      return html`<div class="zone" role="group" aria-label=${zone === undefined ? 'No known zone' : `Zone ${zone}`}>
        <header>
          <h3>${zone ?? 'No known zone'} <small>${up.length} of ${nodes.length} up</small></h3>
          ${up.length > 0 && workingCount > 0 ? html`<small class=${stoppedCount > 0 ? 'warning' : ''}>${loss}</small>` : nothing}
        </header>
        ${cards(cluster, nodes)}
      </div>`;
    });
  return html`<div class="zones">${zones}</div>`;
}

function cards(cluster: ClusterOverview, nodes: readonly NodeOverview[]): TemplateResult {
  return html`<div class="nodes">${nodes.map((node) => card(cluster, node))}</div>`;
}

function card(cluster: ClusterOverview, node: NodeOverview): TemplateResult {
  const { nodeId, endpoint, report } = node;
  const [tone, condition] = conditionOf(cluster, node);
  const facts = [
    endpoint,
    report && `v${report.release}`,
    report && `up ${formatAge(report.uptimeMs)}`,
  ];
  return html`<article class="card node ${tone}" aria-label="Node ${nodeId}">
    <header><h3>${nodeName(nodeId)}</h3><span class="condition">${icon(tone)}<span>${condition}</span></span></header>
    ${report ? [figures(report), memoryView(cluster, report)] : html`<p class="absence">${absenceText(node)}</p>`}
    <footer>
      <span>${facts.filter(Boolean).join(' · ')}</span>
      ${cluster.nodes.length > 1 ? actionButton('Remove', removeNode(cluster, nodeId)) : nothing}
    </footer>
  </article>`;
}

function conditionOf(
  { findings }: ClusterOverview,
  { nodeId, report, phase }: NodeOverview,
): [Tone, string] {
  const nodeFindings = findings.filter(
    (each) => each.nodeId === nodeId && each.severity !== 'info',
  );
  const worst = nodeFindings.find(({ severity }) => severity === 'critical') ?? nodeFindings[0];
  if (worst) return [worst.severity, worst.cause.replace(/^node-/, '').replaceAll('-', ' ')];
  if (!report) return ['unknown', 'no report'];
  if (report.state !== 'running') return ['warning', report.state];
  return phase === 'member' ? ['good', 'running'] : ['info', phase];
}

function figures({
  leaderCount,
  replicaCount,
  disk: { space, syncMs },
}: NodeReport): TemplateResult {
  return html`<dl>
    <div>
      <dt>Leads</dt>
      <dd>${formatInteger(leaderCount)} <small>of ${formatInteger(replicaCount)}</small></dd>
    </div>
    <div>
      <dt>Disk free</dt>
      <dd>${space ? html`${formatBytes(space.freeBytes)} <small>of ${formatBytes(space.totalBytes)}</small>` : '–'}</dd>
    </div>
    <div><dt>Sync</dt><dd>${syncMs === undefined ? '–' : formatLatency(syncMs)}</dd></div>
  </dl>`;
}

function memoryView({ findings }: ClusterOverview, report: NodeReport): TemplateResult {
  const memory = memoryFigures(report);
  if (!memory) return html`<p class="memory"><small>Memory is not reported.</small></p>`;
  const { title, usedBytes, limitBytes, percent, isRefusing } = memory;
  const isNearlyFull = findings.some(
    ({ cause, nodeId }) => cause === 'memory-nearly-full' && nodeId === report.nodeId,
  );
  const tone = isNearlyFull ? 'warning' : 'unknown';
  return html`<div class="memory ${isRefusing ? 'critical' : tone}"
    title="Writes that may add data are refused at 100 %, before the limit is exceeded.">
    <span><small>${title}</small> <b>${formatBytes(usedBytes)}</b> <small>of ${formatBytes(limitBytes)}</small></span>
    <small class="share">${isRefusing ? 'Refuses new data' : `${percent} % full`}</small>
    <div role="meter" aria-label=${title} aria-valuenow=${percent} .style=${`--share: ${percent}%`}></div>
  </div>`;
}

function absenceText({ absence, silentMs }: NodeOverview): string {
  if (absence === 'earlier-release') return 'Its release is too old, so it is cut off.';
  if (absence === 'no-answer') return 'It is connected, but did not answer in time.';
  return silentMs < 1_000 ? 'No contact.' : `No contact for ${formatAge(silentMs)}.`;
}
