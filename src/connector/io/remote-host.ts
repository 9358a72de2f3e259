export function hostOf(url: URL): string {
  return url.hostname.replace(/^\[|\]$/g, '');
}

/** An error for several addresses of one host has a code, but no message. */
export function textOf(error: unknown): string {
  const { message, code } = error as NodeJS.ErrnoException;
  return message?.trim() || String(code ?? error);
}
