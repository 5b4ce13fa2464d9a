// Icons of the pages, drawn as lines in a 24 by 24 grid.

const SHAPES = {
  overview: "M3 12h4l3-8 4 16 3-8h4",
  changes: "M12 21a9 9 0 1 0 0-18 9 9 0 0 0 0 18zM12 7v5l3 2",
  services: "M12 3l8 4.5v9L12 21l-8-4.5v-9zM12 12l8-4.5M12 12v9M12 12L4 7.5",
  nodes: "M4 4h16v6H4zM4 14h16v6H4zM8 7h.01M8 17h.01",
  peers: "M3 8h6v8H3zM15 8h6v8h-6zM9 12h6",
  kv: "M4 5h6l2 2h8v12H4zM8 13h8",
  sessions: "M6 11h12v9H6zM8.5 11V8a3.5 3.5 0 0 1 7 0v3",
  traffic: "M3 10h4v4H3zM17 4h4v4h-4zM17 16h4v4h-4zM7 12c6 0 4-6 10-6M7 12c6 0 4 6 10 6",
  intentions: "M4 8h14M14 4l4 4-4 4M20 16H6M10 12l-4 4 4 4",
  config: "M4 7h10M18 7h2M4 17h2M10 17h10M16 5v4M8 15v4",
  acls: "M12 3l8 3v6c0 4.5-3.3 7.7-8 9-4.7-1.3-8-4.5-8-9V6zM9 12l2 2 4-4",
  cluster: "M12 5.5a2 2 0 1 0 0-.01M5.5 18a2 2 0 1 0 0-.01M18.5 18a2 2 0 1 0 0-.01M11 7.3L6.5 16M13 7.3L17.5 16M7.5 18h9",
  folder: "M4 6h6l2 2h8v11H4z",
  file: "M7 3h7l4 4v14H7zM14 3v4h4",
  open: "M7 10l5 5 5-5",
  closed: "M10 7l5 5-5 5",
  menu: "M4 7h16M4 12h16M4 17h16",
  search: "M10.5 17a6.5 6.5 0 1 0 0-13 6.5 6.5 0 0 0 0 13zM15.3 15.3L20 20",
} as const;

export type Sign = keyof typeof SHAPES;

export function Icon({ sign }: { sign: Sign }) {
  return (
    <svg class="icon" viewBox="0 0 24 24" aria-hidden="true">
      <path d={SHAPES[sign]} />
    </svg>
  );
}
