import { readFileSync } from 'node:fs';
import type { Locator } from 'playwright-core';

/** With these arguments Chromium needs no GPU, and makes no requests of its own. */
export const QUIET = [
  '--disable-gpu',
  '--disable-quic',
  '--disable-background-networking',
  '--disable-component-update',
];

/** Presses a button, and returns the file that the browser saves. */
export async function downloadOf(button: Locator): Promise<{ name: string; hex: string }> {
  const [file] = await Promise.all([button.page().waitForEvent('download'), button.click()]);
  return { name: file.suggestedFilename(), hex: readFileSync(await file.path(), 'hex') };
}
