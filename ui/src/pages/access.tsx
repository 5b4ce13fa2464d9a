// Lists of ACL tokens, policies, roles and auth methods.

import { useLive } from "../core/live";
import { link, Link, type Route } from "../core/router";
import { settings } from "../core/settings";
import { when } from "../core/time";
import type { AuthMethod, Policy, Role, Token } from "../core/types";
import { Browse, compare } from "../components/browse";
import { Row } from "../components/list";
import { Empty, Page } from "../components/common";
import { Explain } from "./explain";
import { granted } from "./permissions";

const SECTIONS = [
  ["tokens", "Tokens"],
  ["policies", "Policies"],
  ["roles", "Roles"],
  ["methods", "Auth methods"],
  ["explain", "Explain"],
] as const;

export function Access({ route }: { route: Route }) {
  const section = route.path[1] ?? "tokens";
  const dc = route.datacenter;
  if (!settings.acls) {
    return (
      <Page title="Access control">
        <Empty>
          <p>ACLs are disabled: anyone who can reach this agent has full access.</p>
          <p>
            Set <code>acl.enabled = true</code> on servers and clients, then run <code>consul acl bootstrap</code>.
          </p>
        </Empty>
      </Page>
    );
  }
  const canCreate = ["tokens", "policies", "roles"].includes(section);
  return (
    <Page
      title="Access control"
      about="A token has the permissions of its policies and roles."
      actions={
        canCreate && (
          <Link class="button primary" href={link(dc, ["acls", section, "new"])}>
            Create
          </Link>
        )
      }
    >
      <nav class="tabs" aria-label="Sections">
        {SECTIONS.map(([name, title]) => (
          <Link key={name} href={link(dc, ["acls", name])} aria-current={name === section ? "page" : undefined}>
            {title}
          </Link>
        ))}
      </nav>
      {section === "tokens" && <Tokens route={route} />}
      {section === "policies" && <Policies route={route} />}
      {section === "roles" && <Roles route={route} />}
      {section === "methods" && <Methods route={route} />}
      {section === "explain" && <Explain dc={dc} />}
    </Page>
  );
}

const byName = (a: { Name: string }, b: { Name: string }) => compare(a.Name, b.Name);
const NAME_ORDERS = [
  { name: "name", text: "Name", by: byName },
  { name: "reverse", text: "Name, descending", by: (a: { Name: string }, b: { Name: string }) => byName(b, a) },
];

function Tokens({ route }: { route: Route }) {
  const live = useLive<Token[]>("/v1/acl/tokens", { dc: route.datacenter });
  const title = (t: Token) => t.Description || t.AccessorID;
  return (
    <Browse
      nouns="tokens"
      live={live}
      search="Search by description, ID, policy or role"
      keyOf={(t) => t.AccessorID}
      texts={(t) => [t.AccessorID, t.Description, granted(t), t.AuthMethod]}
      orders={[
        { name: "name", text: "Description", by: (a, b) => compare(title(a), title(b)) },
        { name: "new", text: "Newest first", by: (a, b) => (b.CreateIndex ?? 0) - (a.CreateIndex ?? 0) },
        { name: "end", text: "Expires first", by: (a, b) => compare(a.ExpirationTime ?? "~", b.ExpirationTime ?? "~") },
      ]}
      filters={[
        {
          name: "from",
          label: "Origin",
          choices: [
            { value: "", text: "Any origin" },
            { value: "hand", text: "Created manually" },
            { value: "login", text: "Created by a login" },
          ],
          fits: (t, value) => (value === "login") === Boolean(t.AuthMethod),
        },
      ]}
      empty={<p>There are no tokens.</p>}
      row={(t) => (
        <Row
          href={link(route.datacenter, ["acls", "tokens", t.AccessorID])}
          title={title(t)}
          badges={t.Local && <span class="tag">local</span>}
          detail={granted(t) || "no policies, roles or identities"}
          end={t.ExpirationTime ? `expires ${when(t.ExpirationTime)}` : undefined}
          under={t.AuthMethod ? `login with ${t.AuthMethod}` : undefined}
        />
      )}
    />
  );
}

function Policies({ route }: { route: Route }) {
  const live = useLive<Policy[]>("/v1/acl/policies", { dc: route.datacenter });
  return (
    <Browse
      nouns="policies"
      live={live}
      keyOf={(p) => p.ID}
      texts={(p) => [p.Name, p.Description, p.ID]}
      orders={NAME_ORDERS}
      empty={<p>There are no policies.</p>}
      row={(p) => <Row href={link(route.datacenter, ["acls", "policies", p.ID])} title={p.Name} detail={p.Description || undefined} />}
    />
  );
}

function Roles({ route }: { route: Route }) {
  const live = useLive<Role[]>("/v1/acl/roles", { dc: route.datacenter });
  return (
    <Browse
      nouns="roles"
      live={live}
      keyOf={(r) => r.ID}
      texts={(r) => [r.Name, r.Description, r.ID, granted(r)]}
      orders={NAME_ORDERS}
      empty={<p>There are no roles. A role gives several tokens the same policies.</p>}
      row={(r) => <Row href={link(route.datacenter, ["acls", "roles", r.ID])} title={r.Name} detail={granted(r) || r.Description || undefined} />}
    />
  );
}

function Methods({ route }: { route: Route }) {
  const live = useLive<AuthMethod[]>("/v1/acl/auth-methods", { dc: route.datacenter });
  return (
    <Browse
      nouns="auth methods"
      live={live}
      keyOf={(m) => m.Name}
      texts={(m) => [m.Name, m.Type, m.Description]}
      orders={NAME_ORDERS}
      empty={
        <>
          <p>There are no auth methods. An auth method lets users and programs log in with credentials of another system.</p>
          <p>
            Create one with <code>consul acl auth-method create</code>.
          </p>
        </>
      }
      row={(m) => <Row title={m.Name} badges={<span class="tag">{m.Type}</span>} detail={m.Description || undefined} />}
    />
  );
}
