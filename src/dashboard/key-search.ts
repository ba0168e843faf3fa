// The search for the partition of a key. Each service has keys of its own, so the page always says
// in which one it has searched, and offers the others.

import { html, nothing, type TemplateResult } from 'lit-html';
import type { ClusterOverview } from '../index.ts';
import { machinesOf } from './machines.ts';
import { hrefWith, navigateTo } from './navigation.ts';
import { tabs } from './page-parts.ts';
import { notice } from './parts.ts';
import { state } from './state.ts';

export function findKey(key: string | undefined, machine: string | undefined): void {
  navigateTo(hrefWith({ key, machine }));
}

export function keyButtons(cluster: ClusterOverview, key: string): TemplateResult[] {
  return machinesOf(cluster).map(
    (machine) =>
      html`<button class="quiet" @click=${() => findKey(key, machine)}>Find the partition of the key “${key}”${machine && ` of ${machine}`}</button>`,
  );
}

/** For the panel. @param isFound the panel shows the partition of the key in the address */
export function searchedKeyView(cluster: ClusterOverview, isFound: boolean): TemplateResult {
  const machines = machinesOf(cluster);
  const { key, machine = machines.length === 1 ? machines[0] : '' } = state.address.query;
  const choices = machines.map((each) => ({
    text: each || 'Without a name',
    href: hrefWith({ machine: each }),
    isCurrent: each === machine,
  }));
  return html`
    ${machines.length > 1 ? html`<div><h3>Service to search</h3>${tabs('Service to search', choices)}</div>` : nothing}
    ${isFound ? notice('info', html`This partition owns the key “${key}”${machine && ` of ${machine}`}.`) : nothing}`;
}
