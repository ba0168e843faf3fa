// Moves between the addresses of the pages, and keeps what a browser keeps for whole documents: the
// scroll position of each history entry, and a focus that begins at the heading.

import { hrefOf, type Query } from './address.ts';
import { state } from './state.ts';

/** The present address with some parameters changed. */
export function hrefWith(changes: Query): string {
  return hrefOf(state.address.path, { ...state.address.query, ...changes });
}

export function navigateTo(href: string): void {
  location.hash = href;
}

/**
 * Changes the address without a new history entry, for parameters that change with each keystroke.
 */
export function replaceAddress(href: string): void {
  history.replaceState(history.state, '', href);
  dispatchEvent(new Event('hashchange'));
}

export function trackScrollPositions(): void {
  history.scrollRestoration = 'manual';
  // Until its data has come (`isArriving`), a page is short, and the browser scrolls up by itself.
  // That position must not replace the stored one.
  const savePosition = (): void => {
    if (!state.isArriving) history.replaceState({ scrollY }, '');
  };
  addEventListener('scrollend', savePosition);
  addEventListener('click', savePosition, { capture: true });
}

/** Called once, when a page has been drawn with its answer. */
export function restoreScrollAndFocus(): void {
  const { scrollY = 0 } = (history.state ?? {}) as { readonly scrollY?: number };
  scrollTo(0, scrollY);
  if (document.activeElement?.closest('main, dialog')) return;
  document.querySelector<HTMLElement>('main h1')?.focus({ preventScroll: true });
}
