// Keeps the keyboard's focus in place while the page is drawn anew. A browser drops the focus when
// its element is removed, disabled or inert, and the user would have to begin at the top again.

/** Not text fields, for which a phone would show its keyboard. */
const controls = 'button:enabled, a[href], summary, [type="checkbox"], [tabindex]';

/**
 * For the page and for each dialog: the element that last had the focus there, followed by its
 * ancestors, which a removed element no longer knows.
 */
const trails = new Map<Element, readonly HTMLElement[]>();

export function trackFocus(): void {
  addEventListener('focusin', ({ target }) => {
    const trail: HTMLElement[] = [];
    for (let each = target as HTMLElement | null; each; each = each.parentElement) trail.push(each);
    for (const layer of trails.keys()) if (!layer.isConnected) trails.delete(layer);
    trails.set(layerOf(target as Element), trail);
  });
  // It captures, to come before an element's own listener, which may have the page drawn anew.
  document.addEventListener('blur', forgetIfLeftOnPurpose, { capture: true });
}

/** A usable element loses the focus by Tab, by a click, or when a phone's keyboard is closed. */
function forgetIfLeftOnPurpose({ target }: Event): void {
  const left = target as Element;
  // An element that is being removed is still there during this event.
  queueMicrotask(() => {
    const isUsable = left.checkVisibility() && !left.closest('[inert], :disabled');
    if (isUsable && document.activeElement === document.body) trails.delete(layerOf(left));
  });
}

/** Gives a lost focus back to its element, or else to the nearest control. */
export function keepFocus(): void {
  if (!document.hasFocus()) return;
  const layer = topLayer();
  const { activeElement } = document;
  if (activeElement !== document.body && activeElement?.checkVisibility()) return;
  for (const element of trails.get(layer) ?? []) {
    if (!layer.contains(element)) continue;
    // A list is inert only until its next answer comes.
    if (element.closest('[inert]')) return;
    const own = element === trails.get(layer)?.[0] ? [element] : [];
    for (const control of [...own, ...element.querySelectorAll<HTMLElement>(controls)]) {
      control.focus({ preventScroll: true });
      if (document.activeElement === control) return;
    }
  }
}

function layerOf(element: Element): Element {
  return element.closest('dialog') ?? document.body;
}

function topLayer(): Element {
  return [...document.querySelectorAll('dialog[open]')].at(-1) ?? document.body;
}
