"use strict";
// Draws the audit page from the JSON in #data. All of that data is untrusted and enters the page as text only.

const HOUR_MS = 3600000;
const PAGE_ROWS = 50;
const EMPTY_COLUMNS = 72;
const MONTHS = "Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec".split(" ");
const VERDICTS = { missing: "missing", unproven: "unproven", not_yet: "not yet", complete: "complete" };
const NUMBERS = new Intl.NumberFormat("en-US");

// Words and numbers

const count = (number) => (number == null ? "–" : NUMBERS.format(number));
const plural = (number, noun) => `${count(number)} ${noun}${number === 1 ? "" : "s"}`;
const verdictWords = (verdict) => VERDICTS[verdict] ?? "not audited";
const twoDigits = (number) => String(number).padStart(2, "0");
const through = (ms) => (ms == null ? "nothing yet" : time(ms));
const time = (ms) => `${stamp(ms)} UTC`;

// Gives "2026-03-01 14:00", with seconds if there are any.
function stamp(ms) {
  const date = new Date(ms);
  if (Number.isNaN(date.getTime())) return `${ms} ms`;
  return date.toISOString().slice(0, -5).replace("T", " ").replace(/:00$/, "");
}

function timeSpan(fromMs, toMs) {
  const [from, to] = [stamp(fromMs), stamp(toMs)];
  return from.slice(0, 11) === to.slice(0, 11) ? `${from}–${to.slice(11)} UTC` : `${from} – ${to} UTC`;
}

function duration(ms) {
  const units = [["d", 24 * HOUR_MS], ["h", HOUR_MS], ["min", 60000], ["s", 1000]];
  const [unit, size] = units.find(([, size]) => Math.abs(ms) >= size) ?? ["ms", 1];
  return `${Number((ms / size).toFixed(1))} ${unit}`;
}

function byteSize(bytes) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  const power = Math.min(Math.floor(Math.log2(Math.max(bytes, 1)) / 10), units.length - 1);
  return `${Number((bytes / 1024 ** power).toFixed(1))} ${units[power]}`;
}

// Elements

// Makes an element. Strings among the children become text nodes, and null is skipped.
function element(tag, attributes, ...children) {
  const node = document.createElement(tag);
  for (const name in attributes) node.setAttribute(name, attributes[name]);
  node.append(...children.filter((child) => child != null));
  return node;
}

const muted = (text) => element("p", { class: "muted" }, text);
const badge = (verdict) => element("span", { class: "badge", "data-verdict": verdict }, verdictWords(verdict));
const alarm = (text) => element("span", { class: "alarm" }, text);
const leftOut = (number, noun) => (number > 0 ? muted(`Left out: ${plural(number, noun)}.`) : null);

function note(verdict, label, text) {
  return element("li", { "data-verdict": verdict }, element("strong", {}, label), " ", text);
}

function notes(problems, warnings) {
  const items = [
    ...problems.map((text) => note("missing", "Problem:", text)),
    ...warnings.map((text) => note("unproven", "Warning:", text)),
  ];
  return items.length > 0 ? element("ul", { class: "notes" }, ...items) : null;
}

const known = (number) => (number == null ? alarm("unknown") : count(number));
const textColumn = (title, value) => ({ title, value, class: "text" });
const shortColumn = (title, value) => ({ title, value, class: "short" });
const numberColumn = (title, value) => ({ title, value, class: "number" });
const countColumn = (title, field) => numberColumn(title, (row) => count(row[field]));

function tableRow(columns, row) {
  return element("tr", {}, ...columns.map((column) => element("td", { class: column.class }, column.value(row))));
}

// Makes a table that shows its first rows and a button for more, or the sentence `empty` if there are none.
function table(columns, rows, empty) {
  if (rows.length === 0) return muted(empty);
  const titles = columns.map((column) => element("th", { class: column.class, scope: "col" }, column.title));
  const body = element("tbody", { tabindex: -1 });
  const more = element("button", { type: "button" });
  const grow = (by) => {
    body.append(...rows.slice(body.rows.length, body.rows.length + by).map((row) => tableRow(columns, row)));
    const left = rows.length - body.rows.length;
    if (left === 0 && document.activeElement === more) body.focus({ preventScroll: true });
    more.textContent = `Show more (${count(left)} left)`;
    more.hidden = left === 0;
  };
  more.addEventListener("click", () => grow(10 * PAGE_ROWS));
  grow(PAGE_ROWS);
  const whole = element("table", {}, element("thead", {}, element("tr", {}, ...titles)), body);
  return element("div", {}, element("div", { class: "scroller" }, whole), more);
}

// Summaries

function summary(audit, nowMs) {
  const fact = (title, text) => element("div", {}, element("dt", {}, title), element("dd", {}, text));
  const age = duration(Math.max(0, nowMs - audit.audited_at_ms));
  const tally = Object.keys(VERDICTS)
    .filter((verdict) => audit.verdicts[verdict] > 0)
    .map((verdict) => `${count(audit.verdicts[verdict])} ${verdictWords(verdict)}`);
  return element("section", { class: "card" },
    element("div", { class: "bar" }, element("h2", {}, audit.name), badge(audit.verdict)),
    element("dl", { class: "facts" },
      fact("Complete through", through(audit.complete_through_ms)),
      fact("Audited", `${time(audit.audited_at_ms)}, ${age} before this page`),
      fact("Topics", tally.join(", ") || "none")),
    notes(audit.problems, audit.warnings));
}

function noAudits() {
  return element("section", { class: "card" },
    element("h2", {}, "No audit yet"),
    element("p", {},
      "Run ", element("code", {}, "logferry audit JOB.toml --save FILE"),
      " and list FILE in ", element("code", {}, "broker.admin_audits"), "."));
}

// Details of an hour

const part = (title, ...content) => element("div", {}, element("h4", {}, title), ...content);

function tiersPart(hour) {
  const columns = [
    textColumn("Tier", (tier) => tier.tier),
    countColumn("Present", "present"),
    numberColumn("Missing", (tier) => (tier.missing > 0 ? alarm(count(tier.missing)) : "0")),
    countColumn("Doubled", "doubled"),
    countColumn("Late", "late"),
    countColumn("Rejected", "rejected"),
    countColumn("Not yet", "not_yet"),
  ];
  return part("Tiers", table(columns, hour.tiers, "No tier has counts for this hour."));
}

function serversPart(hour) {
  const columns = [
    textColumn("Server", (server) => server.server),
    countColumn("Produced", "produced"),
    countColumn("Present", "present"),
  ];
  const servers = table(columns, hour.servers, "No server reported in this hour.");
  return part("Servers", servers, leftOut(hour.servers_left_out, "more server"));
}

function findingsPart(topic, hour) {
  const overlaps = ({ from_ms, to_ms }) => from_ms < hour.to_ms && Math.max(to_ms, from_ms + 1) > hour.from_ms;
  const items = topic.findings.filter(overlaps)
    .map((finding) => note(finding.kind, `${timeSpan(finding.from_ms, finding.to_ms)}:`, finding.text));
  const list = items.length > 0 ? element("ul", { class: "notes" }, ...items) : muted("None listed for this hour.");
  const rest = `Left out: ${plural(topic.findings_left_out, "more finding")} of this topic, in any hour.`;
  return part("Findings", list, topic.findings_left_out > 0 ? muted(rest) : null);
}

function delaysPart(topic) {
  const delayColumn = (title, field) => numberColumn(title, (delay) => duration(delay[field]));
  const columns = [
    textColumn("From", (delay) => delay.from),
    textColumn("To", (delay) => delay.to),
    delayColumn("Median", "p50_ms"),
    delayColumn("p99", "p99_ms"),
    delayColumn("Most", "most_ms"),
    delayColumn("Resolution", "resolution_ms"),
  ];
  return part("Delays of the topic, in all hours", table(columns, topic.delays, "No delay was measured."));
}

function detailsContent(topic, hour, column, close) {
  const { from_ms, to_ms } = hour ?? { from_ms: column * HOUR_MS, to_ms: (column + 1) * HOUR_MS };
  const button = element("button", { type: "button", class: "end" }, "Close");
  button.addEventListener("click", close);
  const title = element("h3", {}, topic.topic);
  const bar = element("div", { class: "bar" }, title, badge(hour?.verdict ?? "none"), button);
  const when = timeSpan(from_ms, to_ms);
  const amount = hour
    ? `Produced: ${plural(hour.produced, "record")}, ${byteSize(hour.bytes)}`
    : "The audit has no counts for this topic in this hour.";
  const counts = hour ? [tiersPart(hour), serversPart(hour)] : [];
  const parts = [findingsPart(topic, { from_ms, to_ms }), ...counts, delaysPart(topic)];
  return [bar, element("p", {}, `${when} · ${amount}`), element("div", { class: "parts" }, ...parts)];
}

// Heat map

const columnOf = (hour) => Math.floor(hour.from_ms / HOUR_MS);

// Lists the hours since 1970 that get a column: all that a topic has, and the newest of the audited range.
function columnsOf(audit) {
  const columns = new Set(audit.topics.flatMap((topic) => topic.hours.map(columnOf)));
  const last = Math.ceil(audit.to_ms / HOUR_MS) - 1;
  columns.add(last);
  for (let back = 1; back < EMPTY_COLUMNS && last - back >= columnOf(audit); back++) columns.add(last - back);
  return [...columns].sort((a, b) => a - b);
}

function dayLabel(day, hours) {
  const date = new Date(day * 24 * HOUR_MS);
  const text = hours > 1 ? `${date.getUTCDate()} ${MONTHS[date.getUTCMonth()]}` : date.getUTCDate();
  const label = element("div", { class: "day" }, element("span", {}, text));
  label.style.setProperty("--span", hours);
  return label;
}

function mapHeading(columns) {
  const days = new Map();
  for (const day of columns.map((column) => Math.floor(column / 24))) days.set(day, (days.get(day) ?? 0) + 1);
  const hourLabel = (column) => element("div", { class: "hour", role: "columnheader" }, twoDigits(column % 24));
  return element("div", { class: "heading", role: "rowgroup" },
    element("div", { class: "row", "aria-hidden": true },
      element("div", { class: "name" }), ...[...days].map(([day, hours]) => dayLabel(day, hours))),
    element("div", { class: "row", role: "row" },
      element("div", { class: "name", role: "columnheader" }, "Topic / UTC hour"), ...columns.map(hourLabel)));
}

function mapCell(topic, hour, when) {
  const complete = hour?.verdict === "complete";
  const marks = complete ? ["doubled", "late", "rejected"].filter((kind) => hour.tiers.some((t) => t[kind] > 0)) : [];
  const idle = complete && hour.produced === 0 && hour.tiers.every((tier) => tier.present === 0);
  const remarks = `${idle ? ", no records" : ""}${marks.length > 0 ? `, with ${marks.join(", ")} records` : ""}`;
  return element("div", {
    class: `cell${idle ? " idle" : ""}${marks.length > 0 ? " marked" : ""}`,
    role: "gridcell",
    "data-verdict": hour?.verdict ?? "none",
    "aria-label": `${topic.topic}, ${when}: ${verdictWords(hour?.verdict)}${remarks}`,
  });
}

function mapRow(topic, columns, times) {
  const byColumn = new Map(topic.hours.map((hour) => [columnOf(hour), hour]));
  const hours = columns.map((column) => byColumn.get(column));
  const cells = hours.map((hour, index) => mapCell(topic, hour, times[index]));
  const name = element("div", { class: "name", role: "rowheader", title: topic.topic }, topic.topic);
  name.dataset.verdict = topic.verdict;
  return { topic, hours, cells, node: element("div", { class: "row", role: "row" }, name, ...cells) };
}

function legend() {
  const entry = (verdict, style, text) =>
    element("li", {}, element("span", { class: `cell ${style}`, "data-verdict": verdict, "aria-hidden": true }), text);
  return element("ul", { class: "legend", "aria-label": "Legend" },
    ...Object.entries(VERDICTS).map(([verdict, text]) => entry(verdict, "", text)),
    entry("complete", "idle", "no records"),
    entry("complete", "marked", "doubled, late or rejected records"),
    entry("none", "", "not audited"));
}

// The heat map of one audit. One cell at a time, `current`, is the map's tab stop.
class HeatMap {
  constructor(audit) {
    this.audit = audit;
    this.columns = columnsOf(audit);
    const times = this.columns.map((column) => time(column * HOUR_MS));
    this.rows = audit.topics.map((topic) => mapRow(topic, this.columns, times));
    this.shown = this.rows;
    this.grid = element("div", { class: "map", role: "grid", "aria-label": `Hours of ${audit.name}`, tabindex: -1 },
      mapHeading(this.columns), ...this.rows.map((row) => row.node));
    this.grid.style.setProperty("--columns", this.columns.length);
    this.details = element("section", { class: "details", "aria-label": "Details", tabindex: -1, hidden: "" });
    this.status = element("p", { class: "muted", role: "status" });
    this.grid.addEventListener("keydown", (event) => this.onKey(event));
    this.grid.addEventListener("click", (event) => this.onClick(event));
    this.select(this.rows[0], this.columns.length - 1);
  }

  addTo(parent) {
    const { name, topics_left_out: beyond } = this.audit;
    const filter = element("input", { type: "search", placeholder: "Filter topics", "aria-label": "Filter topics" });
    filter.className = "end";
    filter.addEventListener("input", () => this.filter(filter.value.trim().toLowerCase()));
    const rest = `Left out: ${plural(beyond, "topic")} beyond the ${count(this.rows.length)} worst.`;
    const card = element("section", { class: "card" },
      element("div", { class: "bar" }, element("h2", {}, `Hours of ${name}`), this.status, filter),
      legend(), beyond > 0 ? muted(rest) : null, this.grid, this.details);
    card.addEventListener("keydown", (event) => event.key === "Escape" && event.target !== filter && this.close());
    this.filter("");
    parent.append(card);
    this.grid.scrollLeft = this.grid.scrollWidth;
  }

  filter(text) {
    for (const row of this.rows) row.node.hidden = !row.topic.topic.toLowerCase().includes(text);
    this.shown = this.rows.filter((row) => !row.node.hidden);
    const all = plural(this.rows.length, "topic");
    this.status.textContent = text ? `${count(this.shown.length)} of ${all}` : `${all}. Select an hour for details.`;
    if (this.opened?.parentNode.hidden) this.hideDetails();
    if (this.current.row.node.hidden && this.shown.length > 0) this.select(this.shown[0], this.current.index);
  }

  select(row, index) {
    this.current?.cell.removeAttribute("tabindex");
    this.current = { row, index, cell: row.cells[index] };
    this.current.cell.tabIndex = 0;
  }

  focus() {
    this.current.cell.focus({ preventScroll: true });
    this.current.cell.scrollIntoView({ block: "nearest", inline: "nearest" });
  }

  onKey(event) {
    if (event.altKey || event.metaKey || this.shown.length === 0) return;
    const [y, x] = [this.shown.indexOf(this.current.row), this.current.index];
    const target = {
      ArrowLeft: [y, x - 1], ArrowRight: [y, x + 1], ArrowUp: [y - 1, x], ArrowDown: [y + 1, x],
      PageUp: [y - 10, x], PageDown: [y + 10, x],
      Home: [event.ctrlKey ? 0 : y, 0], End: [event.ctrlKey ? Infinity : y, Infinity],
    }[event.key];
    const within = (index, list) => Math.max(0, Math.min(index, list.length - 1));
    if (target) {
      this.select(this.shown[within(target[0], this.shown)], within(target[1], this.columns));
      this.focus();
    } else if (event.key === "Enter" || event.key === " ") {
      this.open();
    } else {
      return;
    }
    event.preventDefault();
  }

  onClick({ target }) {
    if (!target.matches(".cell")) return;
    const row = this.rows.find((row) => row.node === target.parentNode);
    this.select(row, row.cells.indexOf(target));
    this.open();
  }

  open() {
    const { row, index, cell } = this.current;
    this.hideDetails();
    this.opened = cell;
    cell.setAttribute("aria-selected", true);
    const content = detailsContent(row.topic, row.hours[index], this.columns[index], () => this.close());
    this.details.replaceChildren(...content);
    this.details.hidden = false;
    this.details.focus({ preventScroll: true });
    this.details.firstChild.scrollIntoView({ block: "nearest" });
  }

  hideDetails() {
    this.opened?.removeAttribute("aria-selected");
    this.opened = null;
    this.details.hidden = true;
  }

  close() {
    if (!this.opened) return;
    this.hideDetails();
    this.focus();
  }
}

// Sections

function auditedTopicsTable(audits) {
  const columns = [
    textColumn("Topic", (topic) => topic.topic),
    ...(audits.length > 1 ? [textColumn("Audit", (topic) => topic.audit)] : []),
    shortColumn("Verdict", (topic) => badge(topic.verdict)),
    shortColumn("Complete through", (topic) => through(topic.complete_through_ms)),
    textColumn("Dataset", (topic) => topic.dataset ?? "–"),
    countColumn("Produced", "produced"),
    numberColumn("Size", (topic) => byteSize(topic.bytes)),
  ];
  const topics = audits.flatMap((audit) => audit.topics.map((topic) => ({ ...topic, audit: audit.name })));
  return table(columns, topics, "No topic was audited.");
}

function topicsTable(topics) {
  const columns = [
    textColumn("Topic", (topic) => topic.topic),
    countColumn("Partitions", "partitions"),
    numberColumn("Records", (topic) => known(topic.records)),
    numberColumn("Size", (topic) => byteSize(topic.bytes)),
  ];
  return table(columns, topics, "This broker has no topics.");
}

function groupsTable(groups) {
  const columns = [
    textColumn("Group", (group) => group.group),
    textColumn("Topic", (group) => group.topic),
    numberColumn("Lag (records)", (group) => known(group.lag)),
    countColumn("Partitions without a commit", "uncommitted_partitions"),
    numberColumn("Records in those", (group) => known(group.uncommitted_records)),
  ];
  return table(columns, groups, "This broker has no consumer groups.");
}

function mirrorsTable(mirrors) {
  const columns = [
    textColumn("Source", (mirror) => mirror.source),
    textColumn("Topic", (mirror) => mirror.topic ?? "–"),
    textColumn("State", (mirror) => mirror.state),
    countColumn("Lag (records)", "lag_records"),
    textColumn("Error", (mirror) => (mirror.error == null ? "–" : alarm(mirror.error))),
  ];
  return table(columns, mirrors, "Nothing is mirrored here.");
}

function runsTable(audits) {
  const runs = new Map();
  for (const topic of audits.flatMap((audit) => audit.topics)) {
    for (const run of topic.runs) runs.set(`${run.run} ${topic.dataset}`, { ...run, dataset: topic.dataset });
  }
  const columns = [
    shortColumn("Published", (run) => time(run.published_at_ms)),
    textColumn("Dataset", (run) => run.dataset ?? "–"),
    numberColumn("Run", (run) => String(run.run)),
    countColumn("Rows", "rows"),
    countColumn("Rejected", "rejected"),
  ];
  const newestFirst = [...runs.values()].sort((a, b) => b.published_at_ms - a.published_at_ms || b.run - a.run);
  return table(columns, newestFirst, "No audit lists a run.");
}

function draw({ generated_at_ms, problems, audits, cluster }) {
  const byId = (id) => document.getElementById(id);
  const elsewhere = (what) => muted(`This is a saved page. The broker's /audit page shows the ${what}.`);
  const top = byId("audits");
  byId("generated").textContent = `Generated ${time(generated_at_ms)}`;
  if (problems.length > 0) top.append(element("section", { class: "card" }, notes(problems, [])));
  if (audits.length === 0) top.append(noAudits());
  top.append(...audits.map((audit) => summary(audit, generated_at_ms)));
  byId("topics").append(cluster ? topicsTable(cluster.topics) : auditedTopicsTable(audits));
  byId("groups").append(cluster ? groupsTable(cluster.groups) : elsewhere("groups"));
  byId("mirrors").append(cluster ? mirrorsTable(cluster.mirrors) : elsewhere("mirrors"));
  byId("runs").append(runsTable(audits));
  for (const audit of audits.filter((audit) => audit.topics.length > 0)) new HeatMap(audit).addTo(top);
}

draw(JSON.parse(document.getElementById("data").textContent));
