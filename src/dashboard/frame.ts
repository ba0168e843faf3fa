// The layout around every page: the navigation bar, the verdict (a one-line summary of the
// cluster's health), and the indicators of stale data.

import { html, nothing, type TemplateResult } from 'lit-html';
import { guard } from 'lit-html/directives/guard.js';
import type { ClusterOverview, Finding } from '../index.ts';
import { hrefOf } from './address.ts';
import { findingsOf, linkOf, worstOf } from './links.ts';
import { type Page, type Section, sections } from './page.ts';
import { emptyState, heading } from './page-parts.ts';
import { icon, notice, prose } from './parts.ts';
import { signOut } from './polling.ts';
import { tokenKey } from './requests.ts';
import { mayShow, state } from './state.ts';
import { switchTheme } from './theme.ts';
import { verdictOf } from './verdict.ts';
import { findingsView } from './why.ts';
import { capitalized, formatAge, sentence, timeOfDay } from './words.ts';

export function topBar(): TemplateResult {
  const { cluster, staleReason, access, nowMs, answeredMs, address } = state;
  const source = staleReason
    ? html`<span class="source warning">Stale for ${formatAge(nowMs - answeredMs)}</span>`
    : html`<span class="source info" title="Cluster ${cluster?.clusterId}">Live from node ${cluster?.nodeId}</span>`;
  const leave = html`<button class="quiet" @click=${() => signOut()}>Sign out</button>`;
  return html`<header class="top">
    <img src="dashboard/icon.svg" alt="" width="24" height="24" />
    <b class=${cluster ? 'widest' : ''}>Kommander</b>
    <small class="wide">${cluster?.clusterId && `cluster ${cluster.clusterId.slice(0, 8)}`}</small>
    ${cluster && guard([cluster, address], () => sectionsView(cluster))}
    <span class="spacer"></span>
    ${cluster && source}
    ${cluster && access === 'read-only' ? html`<span class="tag">Read-only</span>` : nothing}
    ${cluster && sessionStorage.getItem(tokenKey) ? leave : nothing}
    <button class="quiet" aria-label="Light or dark" title="Light or dark" @click=${switchTheme}>
      <svg class="icon" viewBox="0 0 24 24"><path d="M21 14A9 9 0 1 1 10 3a8 8 0 0 0 11 11z" /></svg>
    </button>
  </header>`;
}

function sectionsView(cluster: ClusterOverview): TemplateResult {
  const [current] = state.address.path;
  const link = (section: Section | undefined): TemplateResult => {
    const tone = section && worstOf(findingsOf(cluster, section));
    return html`<a href=${hrefOf(section ? [section] : [])} aria-current=${section === current ? 'page' : nothing}>${capitalized(section ?? 'overview')}${tone && icon(tone)}</a>`;
  };
  const { services = [] } = cluster;
  const absent = [
    services.length === 0 && 'services',
    services.every(({ machine }) => machine !== 'workflows') && 'workflows',
  ];
  const shown = sections.filter((section) => !absent.includes(section));
  return html`<nav aria-label="Sections">${[undefined, ...shown].map(link)}</nav>`;
}

export function pageView(page: Page): TemplateResult {
  const { cluster, staleReason, pageData } = state;
  const isStale = staleReason !== undefined || (pageData.error && pageData.answer !== undefined);
  const isOverview = state.address.path.length === 0 || !cluster?.partitions.length;
  return html`${isOverview ? fullVerdict() : shortVerdict()}
    ${pageData.error && !staleReason ? failureView() : nothing}
    ${cluster && html`<div class="sections ${isStale ? 'stale' : ''}">${contentOf(page, cluster)}</div>`}`;
}

function contentOf(page: Page, cluster: ClusterOverview): unknown {
  if (cluster.partitions.length === 0) return findingsView(cluster.findings);
  if (mayShow(page)) return page.view(state.pageData.answer, cluster);
  const section = sections.find((each) => each === state.address.path[0]);
  return html`${heading({ title: page.title })}
    ${section && findingsView(findingsOf(cluster, section))}
    ${emptyState('This page needs a token with full access', 'It shows data of the application, which a read-only token may not read. Sign out, and the next sign-in leads back here.')}`;
}

function fullVerdict(): TemplateResult {
  const { tone, headline, detail } = verdictOf(state);
  return html`<div class="verdict ${tone}">
    ${icon(tone)}<div><h1 tabindex="-1" aria-live="polite">${headline}</h1><p>${prose(detail)}</p></div>
  </div>`;
}

/**
 * The verdict above all pages but the overview: whoever looks at one run must still learn that a
 * node is down. Warnings about the application are left to the icons of the sections in the bar.
 */
function shortVerdict(): TemplateResult | undefined {
  const { tone, headline, detail } = verdictOf(state);
  const cluster = state.cluster && withoutSectionWarnings(state.cluster);
  if (verdictOf({ ...state, cluster }).tone === 'good') return undefined;
  return html`<p class="verdict short ${tone}" aria-live="polite">
    ${icon(tone)}<span class="spacer"><b>${headline}</b> ${state.staleReason && prose(detail)}</span><a href=${hrefOf([])}>Why?</a>
  </p>`;
}

function withoutSectionWarnings(cluster: ClusterOverview): ClusterOverview {
  const findings = cluster.findings.map((finding): Finding => {
    const { section = 'partitions' } = linkOf(finding, cluster) ?? {};
    const isShownInBar = finding.severity === 'warning' && section !== 'partitions';
    return isShownInBar ? { ...finding, severity: 'info' } : finding;
  });
  return { ...cluster, findings };
}

function failureView(): TemplateResult {
  const { error, answeredMs } = state.pageData;
  const since = answeredMs === undefined ? '' : ` What you see is from ${timeOfDay(answeredMs)}.`;
  return notice(
    'warning',
    `${sentence(`No current answer: ${error}`)}${since} This page keeps trying.`,
  );
}
