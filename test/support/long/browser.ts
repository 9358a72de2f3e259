import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Locator, Page } from 'playwright-core';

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

/** With `SHOALMQ_SCREENSHOTS=FOLDER`, saves a page at the width of a phone and at its own. */
export async function savePictures(page: Page, name: string): Promise<void> {
  const folder = process.env.SHOALMQ_SCREENSHOTS;
  if (folder === undefined) return;
  const own = page.viewportSize()!;
  for (const width of [390, own.width]) {
    await page.setViewportSize({ ...own, width });
    await page.screenshot({ path: join(folder, `${name}-${width}.png`) });
  }
}
