// Light or dark.

const themeKey = 'kommander-theme';

/** A choice is kept only while it differs from that of the system. */
export function switchTheme(): void {
  const [usual, other] = matchMedia('(prefers-color-scheme: dark)').matches
    ? ['dark', 'light']
    : ['light', 'dark'];
  if ((localStorage.getItem(themeKey) ?? usual) === usual) localStorage.setItem(themeKey, other);
  else localStorage.removeItem(themeKey);
  applyTheme();
}

export function applyTheme(): void {
  document.documentElement.style.colorScheme = localStorage.getItem(themeKey) ?? '';
}
