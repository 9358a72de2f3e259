/**
 * Signs on in Chromium at an independent provider, with the manual's rules. With `SHOALMQ_SCREENSHOTS=FOLDER` the
 * pages are saved there. api/io/sign-on.test.ts has the responses that no correct provider would give.
 */
import { join } from 'node:path';
import { type Browser, chromium, type Page } from 'playwright-core';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { freePort } from '../../support/e2e/broker.js';
import { makeCertificates, removeCertificates } from '../../support/e2e/certificates.js';
import { FileBroker } from '../../support/e2e/config-file.js';
import { DEADLINE_MS, eventually } from '../../support/e2e/deadline.js';
import { QUIET } from '../../support/long/browser.js';
import { TestProvider } from '../../support/long/identity-provider.js';
import { httpRecipe, startNginx } from '../../support/long/nginx.js';
import { findProgram, lacksProgram } from '../../support/requirements.js';

let browser: Browser;

async function setUp(isBehindNginx = false) {
  const [port, proxyPort] = [await freePort(), await freePort()];
  const url = isBehindNginx ? `https://127.0.0.1:${proxyPort}/broker/` : `http://127.0.0.1:${port}/`;
  const provider = new TestProvider();
  await provider.start([url]);
  onTestFinished(() => provider.stop());
  const broker = new FileBroker({ 'admin.port': port });
  const oidc = provider.section(url, broker.folder);
  const listeners = { tcp: { port: await freePort() }, ws: { enabled: false } };
  const configWith = (changes: object) => ({ listeners, admin: { oidc: { ...oidc, ...changes } } });
  await broker.write(configWith({})).start();
  if (isBehindNginx) {
    const certificates = makeCertificates();
    const nginx = await startNginx(broker.folder, httpRecipe(certificates, proxyPort, port, port), proxyPort);
    onTestFinished(() => nginx.kill().then(() => removeCertificates(certificates)));
  }
  return { url, provider, broker, configWith };
}

/** Opens an address in a browser profile of its own. */
async function open(url: string): Promise<Page> {
  const page = await browser.newPage({ viewport: { width: 1200, height: 900 }, ignoreHTTPSErrors: true });
  onTestFinished(() => page.close());
  page.setDefaultTimeout(DEADLINE_MS);
  await page.goto(url);
  return page;
}

const begin = (page: Page) => page.getByRole('link', { name: 'Sign on with your organisation' }).click();
const accountOf = (page: Page) => page.locator('.account p').textContent();
const errorOf = (page: Page) => page.getByRole('alert').textContent();

async function logIn(page: Page, user: string): Promise<Page> {
  await page.getByLabel('User').fill(user);
  await page.getByRole('button', { name: 'Continue' }).click();
  return page;
}

async function signOn(url: string, user: string): Promise<Page> {
  const page = await open(url);
  await begin(page);
  return logIn(page, user);
}

/** Calls the API with the page's session. */
function statusOf(page: Page, path: string, body?: object): Promise<number> {
  const options = { method: body ? 'POST' : 'GET', body: JSON.stringify(body) };
  return page.evaluate(
    async given => {
      const headers = { 'X-CSRF-Token': localStorage.getItem('shoalmq.csrf') ?? '' };
      return (await fetch(`api/v1/${given.path}`, { ...given.options, headers })).status;
    },
    { path, options },
  );
}

async function rightsOf(page: Page): Promise<number[]> {
  return [
    await statusOf(page, 'clients?tenant=acme'),
    await statusOf(page, 'clients?tenant=default'),
    await statusOf(page, 'keys'),
    await statusOf(page, 'publish?tenant=acme', { topic: 't', payload: '' }),
    await statusOf(page, 'login-links', {}),
  ];
}

async function picture(page: Page, name: string): Promise<void> {
  const folder = process.env.SHOALMQ_SCREENSHOTS;
  if (folder !== undefined) await page.screenshot({ path: join(folder, `sign-on-${name}.png`) });
}

describe.skipIf(lacksProgram('chromium', 'nginx', 'openssl'))('single sign-on', () => {
  beforeAll(async () => {
    browser = await chromium.launch({ executablePath: findProgram('chromium')!, args: QUIET });
  });
  afterAll(() => browser?.close());

  it.each([
    ['at the port', false],
    ['behind nginx', true],
  ])('gives an administrator, a viewer and a stranger exactly their rights, %s', async (_, isBehindNginx) => {
    const { url, provider, broker } = await setUp(isBehindNginx);
    const ada = await signOn(`${url}#/bans?tenant=acme`, 'ada');
    expect(await accountOf(ada)).toBe('sso:ada@example.com, administrator');
    expect(ada.url()).toBe(`${url}#/bans?tenant=acme`);
    expect(await rightsOf(ada)).toEqual([200, 200, 200, 200, 403]);
    await picture(ada, 'administrator');

    // She begins at the node's own address, even if that is not the public one.
    const vera = await signOn(broker.api.url, 'vera');
    expect(await accountOf(vera)).toBe('sso:vera, viewer');
    expect(await rightsOf(vera)).toEqual([200, 403, 403, 403, 403]);

    const sam = await signOn(url, 'sam');
    expect(await errorOf(sam)).toContain('sso:<b>sam</b>, but have no rights here');
    expect(await rightsOf(sam)).toEqual([401, 401, 401, 401, 401]);
    await picture(sam, 'stranger');

    const person = `"caller":"sso:ada@example.com","issuer":"${provider.issuer}","subject":"ada"`;
    await eventually(() => {
      expect(broker.log()).toMatch(new RegExp(`${person}.*audit: Publish a message`));
      expect(broker.log()).toMatch(/"subject":"sam".*"status":403/);
    });
  });

  it('refuses a replayed response, that of another browser, and a denied one', async () => {
    const { url, provider, broker } = await setUp();
    const page = await open(`${url}#sign-on`);
    const sent = page.waitForRequest(request => request.postData()?.includes('"flow"') === true);
    await accountOf(await logIn(page, 'ada'));
    const used = (await sent).postDataJSON();
    expect(await broker.api.status('POST /api/v1/session', used)).toBe(401);
    await page.getByRole('button', { name: 'Log out' }).click();
    await page.getByText('You are not logged in').waitFor();
    await page.goto(url + used.query);
    expect(await errorOf(page)).toContain('used already');

    const foreign = await provider.visit((await broker.api.send('POST /api/v1/sign-on')).body.url, 'ada');
    const other = await open(`${url}#sign-on`);
    await other.getByLabel('User').waitFor();
    await other.goto(url + foreign);
    expect(await errorOf(other)).toContain('"state"');
    expect(await statusOf(other, 'session')).toBe(401);

    await begin(other);
    expect(await errorOf(await logIn(other, 'nobody'))).toContain('access_denied');
  });

  it('lets a person choose another account after a refusal and after a logout', async () => {
    const page = await open(`${(await setUp()).url}#sign-on`);
    expect(await errorOf(await logIn(page, 'sam'))).toContain('no rights');
    await begin(page);
    expect(await accountOf(await logIn(page, 'vera'))).toContain('vera');
    await page.getByRole('button', { name: 'Log out' }).click();
    await begin(page);
    expect(await accountOf(await logIn(page, 'ada'))).toContain('ada');
  });

  it('goes through an outage of the provider, restarts and reloads', async () => {
    const { url, provider, broker, configWith } = await setUp();
    const ada = await signOn(url, 'ada');
    await accountOf(ada);
    provider.stop();
    expect(await statusOf(ada, 'keys')).toBe(200);
    await broker.restart();
    expect(await statusOf(ada, 'keys')).toBe(401);
    const page = await open(`${url}#sign-on`);
    expect(await errorOf(page)).toMatch(/provider cannot be used: .*ECONNREFUSED/);
    expect(await (await broker.api.newKey('spare', 'viewer')).status('GET /api/v1/clients')).toBe(200);
    const linked = await open(/http\S+/.exec((await broker.api.run('dashboard')).stdout)![0]);
    expect(await accountOf(linked)).toBe('admin.token, administrator');

    await provider.resume();
    await begin(page);
    await page.getByLabel('User').waitFor();
    await broker.restart();
    expect(await accountOf(await logIn(page, 'ada'))).toContain('administrator');

    const faulty = await broker.reload(configWith({ clientSecretFile: join(broker.folder, 'absent') }));
    expect(faulty.body.error).toContain('clientSecretFile cannot be used');
    expect((await broker.reload(configWith({}))).status).toBe(200);
    expect(await statusOf(page, 'keys')).toBe(200);
    await broker.reload(
      configWith({ rules: [{ claim: 'sub', value: 'ada', role: 'viewer', tenant: 'acme' }] }),
    );
    expect(await statusOf(page, 'keys')).toBe(401);
    await begin(page);
    expect(await accountOf(page)).toBe('sso:ada@example.com, viewer');
  });
});
