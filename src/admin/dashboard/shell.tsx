import type { VNode } from 'preact';
import { useEffect, useRef, useState } from 'preact/hooks';
import type { Caller } from '../control/route.js';
import { BehindDialogs } from './editing.js';
import { useLoad } from './loading.js';
import { linkTo, refine, usePlace } from './location.js';
import { MENU, type MenuEntry } from './menu.js';
import { logOut } from './requests.js';
import { SessionContext, seesCluster, useSession } from './session.js';
import { forgetAccount } from './sign-on.js';
import { HealthBadge } from './widgets/health.js';
import { Empty, Link, Name, Notice, SmallButton } from './widgets/layout.js';
import { TenantChoice } from './widgets/tenant-choice.js';
import { Toast } from './widgets/toast.js';

/** Renders the menu, the bar with the tenant and the state of health, and the page that the address names. */
export function Shell({ caller }: { readonly caller: Caller }): VNode {
  const { page, params } = usePlace();
  const entries = Object.values(MENU)
    .flat()
    .filter(({ isFor }) => isFor(caller));
  const entry =
    entries.find(({ name, item }) => name === page || item?.name === page) ??
    (page === '' ? entries[0] : undefined);
  const isItem = entry?.item?.name === page;
  const View = isItem ? entry!.item!.View : entry?.View;
  const tenant = caller.tenant ?? params.tenant;
  const health = useLoad('GET /api/v1/status', seesCluster(caller) ? {} : undefined);
  const named = params.of ?? params.tenant ?? tenant;
  // To a colleague with another key, an address without the tenant would mean another one.
  useEffect(() => {
    if (caller.tenant !== undefined && params.tenant === undefined) refine({ tenant }, true);
  }, [params]);
  const main = useRef<HTMLElement>(null);
  useEffect(() => {
    document.title = `${entry?.title ?? 'Not found'} · ShoalMQ`;
    main.current?.focus({ preventScroll: true });
    scrollTo(0, 0);
  }, [page]);
  return (
    <SessionContext.Provider
      value={{ caller, tenant, params, mayChange: caller.role === 'administrator', health }}
    >
      <button type="button" class="skip" onClick={() => main.current!.focus()}>
        Skip to the page
      </button>
      <Sidebar current={entry} />
      <div class="content">
        <header class="bar">
          {entry?.tenants && !isItem && <TenantChoice allowsAll={entry.tenants === 'any'} />}
          {seesCluster(caller) && page !== '' && <HealthBadge />}
        </header>
        <main ref={main} tabIndex={-1}>
          {caller.tenant !== undefined && named !== tenant && (
            <Notice tone="warn">
              This address is about the tenant <Name text={named!} />, but your key sees only{' '}
              <Name text={caller.tenant} />.
            </Notice>
          )}
          {View ? (
            <BehindDialogs.Provider value={true}>
              <View key={tenant} params={params} />
            </BehindDialogs.Provider>
          ) : (
            <Empty title="There is no such page for your key">Choose a page from the menu.</Empty>
          )}
        </main>
      </div>
      <Toast />
    </SessionContext.Provider>
  );
}

/** On a narrow screen, a button opens the menu. */
function Sidebar({ current }: { readonly current: MenuEntry | undefined }): VNode {
  const { caller, tenant } = useSession();
  const [isOpen, setOpen] = useState(false);
  const link = (entry: MenuEntry) => (
    <a
      key={entry.name}
      href={linkTo(entry.name, { tenant })}
      aria-current={entry === current ? 'page' : undefined}
      onClick={() => setOpen(false)}
    >
      <svg viewBox="0 0 24 24" aria-hidden="true">
        <path d={entry.icon} />
      </svg>
      {entry.title}
    </a>
  );
  return (
    <aside class={isOpen ? 'open' : undefined}>
      <div class="top">
        <Link to="" class="brand">
          <img src="dashboard/icon.svg" alt="" width="28" height="28" /> ShoalMQ
        </Link>
        <button type="button" class="narrow-only" aria-expanded={isOpen} onClick={() => setOpen(!isOpen)}>
          Menu
        </button>
      </div>
      <nav class="menu" aria-label="Pages">
        {Object.entries(MENU).map(([group, entries]) => {
          const allowed = entries.filter(({ isFor }) => isFor(caller));
          return allowed.length > 0 && [<span key={group}>{group}</span>, ...allowed.map(link)];
        })}
      </nav>
      <div class="account">
        <p class="muted">
          <strong>{caller.name}</strong>, {caller.role}
        </p>
        <div class="row">
          <ThemeButton />
          <SmallButton onClick={() => logOut().then(forgetAccount)}>Log out</SmallButton>
        </div>
      </div>
    </aside>
  );
}

const THEME = 'shoalmq.theme';

/** Switches between light and dark. Until it is used, the page follows the system. */
function ThemeButton(): VNode {
  const [chosen, setChosen] = useState(localStorage.getItem(THEME));
  const isDark = chosen === null ? matchMedia('(prefers-color-scheme: dark)').matches : chosen === 'dark';
  useEffect(() => {
    if (chosen === null) return;
    document.documentElement.style.colorScheme = chosen;
    localStorage.setItem(THEME, chosen);
  }, [chosen]);
  return (
    <SmallButton onClick={() => setChosen(isDark ? 'light' : 'dark')}>
      {isDark ? 'Light' : 'Dark'}
    </SmallButton>
  );
}
