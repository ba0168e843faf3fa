// Light or dark.

const themeKey = 'kommander-theme';

/** The user's choice is stored only if it differs from the system's theme. */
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
