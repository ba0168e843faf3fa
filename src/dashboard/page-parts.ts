// The pieces that pages are made of: the heading, tabs, search, facts, and the pager of a long
// list.

import { html, nothing, type TemplateResult } from 'lit-html';
import { navigateTo } from './navigation.ts';
import { icon } from './parts.ts';
import { clusterNowMs, state } from './state.ts';
import type { Tone } from './verdict.ts';
import { dateAndTime, formatAge, formatInteger } from './words.ts';

interface Heading {
  readonly title: string;
  /** The pages above this one, as their titles and addresses. */
  readonly breadcrumbs?: readonly (readonly [string, string])[];
  readonly badge?: unknown;
  readonly tools?: unknown;
}

export function heading({ title, breadcrumbs = [], badge, tools }: Heading): TemplateResult {
  const trail = breadcrumbs.map(([text, href]) => html`<a href=${href}>${text}</a>`);
  return html`<div class="heading">
    ${trail.length > 0 ? html`<nav aria-label="Pages above">${trail}</nav>` : nothing}
    <h1 tabindex="-1">${title}</h1>${badge}
    <div class="tools">${tools}</div>
  </div>`;
}

export function statusBadge(tone: Tone, text: string): TemplateResult {
  return html`<span class="condition ${tone}">${icon(tone)}<span>${text}</span></span>`;
}

/** Shown instead of a page's content when there is none. */
export function emptyState(title: string, text: unknown): TemplateResult {
  return html`<div class="card none"><h2>${title}</h2><p>${text}</p></div>`;
}

/**
 * Shown until the page's data has arrived. After a failure it shows nothing, because the
 * frame of the page reports the error.
 */
export function loading(): TemplateResult | undefined {
  return state.pageData.error ? undefined : html`<p class="card none">Asking the cluster…</p>`;
}

export interface Tab {
  readonly text: string;
  readonly href: string;
  readonly isCurrent: boolean;
  readonly count?: number | undefined;
  /** The tone in which a count above zero is shown. */
  readonly tone?: Tone | undefined;
}

export function tabs(label: string, all: readonly Tab[]): TemplateResult {
  const links = all.map(
    ({ text, href, isCurrent, count, tone }) =>
      html`<a href=${href} aria-current=${isCurrent ? 'true' : nothing}>${text} <small class=${count && tone ? `marked ${tone}` : ''}>${count === undefined ? '' : formatInteger(count)}</small></a>`,
  );
  return html`<nav class="tabs" aria-label=${label}>${links}</nav>`;
}

export function searchForm(label: string, hrefFor: (text: string) => string, text = ''): unknown {
  const submit = (event: Event): void => {
    event.preventDefault();
    navigateTo(hrefFor((document.getElementById('filter') as HTMLInputElement).value));
  };
  return html`<form role="search" @submit=${submit}>
    <input id="filter" type="search" maxlength="256" autocapitalize="off" aria-label=${label} placeholder=${label} .value=${text} />
    <button>Find</button>
  </form>`;
}

/**
 * The links to the other pages of a list. A link without an address is disabled, but can keep the
 * focus. If no link has an address, there is no pager.
 */
export function pager(text: string, links: Readonly<Record<string, string | false>>): unknown {
  const linkEntries = Object.entries(links);
  if (linkEntries.every(([, href]) => href === false)) return nothing;
  // Scrolls back up, so that the user sees the next page from its top.
  const rewind = ({ currentTarget }: Event): void =>
    (currentTarget as Element).closest('section')?.scrollIntoView();
  const views = linkEntries.map(
    ([label, href]) =>
      html`<a class="button" tabindex=${href ? nothing : -1} href=${href || nothing} @click=${href ? rewind : nothing}>${label}</a>`,
  );
  return html`<nav class="pager" aria-label="Pages of the list"><small class="spacer">${text}</small>${views}</nav>`;
}

/** Facts that are undefined are left out. */
export function factList(all: Readonly<Record<string, unknown>>): TemplateResult {
  const views = Object.entries(all).map(([title, fact]) =>
    fact === undefined ? nothing : html`<div><dt>${title}</dt><dd>${fact}</dd></div>`,
  );
  return html`<dl class="card facts">${views}</dl>`;
}

/** Such as `5 min ago` or `in 2 h`, by the cluster's clock. */
export function relativeTime(timeMs: number): TemplateResult {
  const aheadMs = timeMs - clusterNowMs();
  const text = aheadMs > 1_000 ? `in ${formatAge(aheadMs)}` : `${formatAge(-aheadMs)} ago`;
  return html`<time title=${dateAndTime(timeMs)}>${text}</time>`;
}
