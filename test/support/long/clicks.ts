/**
 * Clicks at random through the forms, links and periods of a page. After each step, it reads the visible fields, and compares the
 * results with those that a ledger has for them. Results that cannot be used are allowed only while a field has an unsent entry.
 */
import { readFileSync } from 'node:fs';
import type { Locator, Page } from 'playwright-core';
import { expect } from 'vitest';
import { eventually } from '../e2e/deadline.js';
import { cases, type randomFor } from '../seed.js';
import { csvRecords } from '../unit/program/cli/exported.js';

type Random = ReturnType<typeof randomFor>;
export type Fields = Readonly<Record<string, string>>;

export interface Walk {
  readonly address: string;
  /** The values that a step may enter, by the labels of their fields. */
  readonly entries: Readonly<Record<string, readonly string[]>>;
  /** The names of the buttons that apply the entries. */
  readonly buttons: readonly string[];
  readonly links?: Locator;
  /** A field outside the page's form, whose card loads by itself. */
  readonly further?: Locator;
  /** Compares the results with the values of the fields, by their labels. */
  check(fields: Fields): Promise<void>;
}

const STEPS = 24;
/** These fields apply their value at once. */
const IMMEDIATE = ['Tenant', 'Period'];

export async function exportedPayloads(page: Page): Promise<string[]> {
  const button = page.getByRole('button', { name: 'Export CSV' });
  const [file] = await Promise.all([page.waitForEvent('download'), button.click()]);
  return csvRecords(readFileSync(await file.path(), 'utf8')).map(({ payload }) => payload);
}

function fieldsOf(page: Page): Promise<Fields> {
  return page
    .locator('input, select')
    .evaluateAll(all =>
      Object.fromEntries(all.map(one => [one.labels[0]?.textContent ?? one.ariaLabel, one.value])),
    );
}

export async function clickThrough(page: Page, random: Random, walk: Walk): Promise<void> {
  const steps: string[] = [];
  const isBlocked = async () => (await page.locator('[inert]').count()) > 0;
  /** Returns the fields once the page has followed its address. */
  const settled = async () => {
    await page.locator('form').first().waitFor();
    await walk.further?.waitFor();
    await page.evaluate('new Promise(resolve => requestAnimationFrame(() => setTimeout(resolve)))');
    return fieldsOf(page);
  };
  const enter = async (fields: Fields) => {
    const label = random.pick(Object.keys(walk.entries).filter(one => one in fields));
    const [field, value] = [page.getByLabel(label, { exact: true }), random.pick(walk.entries[label])];
    steps.push(`${label}=${value}`);
    if (await field.evaluate(one => one.tagName === 'SELECT')) await field.selectOption(value);
    else await field.fill(value);
    expect((await settled())[label]).toBe(value);
    return !IMMEDIATE.includes(label) || value === fields[label];
  };
  const press = async (fields: Fields) => {
    const name = random.pick(walk.buttons);
    steps.push(name);
    await page.getByRole('button', { name, exact: true }).click();
    const { From, To, ...kept } = fields;
    expect(await settled()).toMatchObject(name.startsWith('Last') ? kept : fields);
    // The browser does not send a form whose required field is empty.
    return fields.Topic === '';
  };
  const follow = async () => {
    const links = (await isBlocked()) ? [] : ((await walk.links?.all()) ?? []);
    steps.push('link');
    if (links.length > 0) await random.pick(links).click();
    return true;
  };
  const back = async () => {
    steps.push('back');
    await page.goBack();
    if (!page.url().includes(walk.address)) await page.goForward();
    return false;
  };
  const reload = async () => {
    steps.push('reload');
    const address = page.url();
    await page.reload();
    expect(page.url()).toBe(address);
    return false;
  };
  await page.goto(walk.address);
  let fields = await settled();
  for (let step = 0; step < cases(STEPS); step++) {
    try {
      const mayBlock = await random.pick([
        enter,
        enter,
        enter,
        enter,
        press,
        press,
        press,
        follow,
        back,
        reload,
      ])(fields);
      fields = await settled();
      if (await isBlocked()) expect(mayBlock, 'the results are blocked').toBe(true);
      else await eventually(() => walk.check(fields));
    } catch (error) {
      console.error(`the steps were: ${steps.join(', ')}`, fields, page.url());
      throw error;
    }
  }
}
