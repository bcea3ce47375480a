"use strict";
// Checks the audit page in Chromium, wide and narrow, and prints what it shows as one JSON object.
// Usage: node check.js URL [SCREENSHOT_DIRECTORY]

const fs = require("node:fs");
const path = require("node:path");
const { chromium } = require("playwright-core");

const VIEWS = [{ name: "wide", width: 1280, height: 900 }, { name: "narrow", width: 400, height: 900 }];
const FLAGS = ["--disable-gpu", "--disable-quic", "--disable-background-networking", "--disable-component-update"];
const CELL = "[role=gridcell]";
const RED = `${CELL}[data-verdict=missing]`;
const DETAILS = ".details:not([hidden])";
const MOST_TABS = 200;
const MOST_SCREENSHOT_BYTES = 150000;

function ensure(condition, message) {
  if (!condition) throw new Error(message);
}

function findChromium() {
  const folders = (process.env.PATH ?? "").split(path.delimiter);
  const files = ["chromium", "chromium-browser"].flatMap((name) => folders.map((folder) => path.join(folder, name)));
  const found = files.find((file) => fs.existsSync(file));
  ensure(found, "chromium is not on the PATH (Debian: apt-get install chromium)");
  return found;
}

// Collects errors and stray requests into the list that it returns. Stray requests are never sent.
async function watch(page) {
  const complaints = [];
  let requests = 0;
  page.on("console", (line) => line.type() === "error" && complaints.push(`console error: ${line.text()}`));
  page.on("pageerror", (error) => complaints.push(`page error: ${error.message}`));
  page.on("request", (request) => requests++ > 0 && complaints.push(`request besides the page: ${request.url()}`));
  let routed = 0;
  await page.route("**/*", (route) => (routed++ === 0 ? route.continue() : route.abort()));
  return complaints;
}

// Functions that run in the page

function overflowPixels() {
  return document.documentElement.scrollWidth - document.documentElement.clientWidth;
}

// Describes the first text below 12px. The glyphs of cells are measured once for each kind of cell.
function smallText() {
  const kinds = new Map();
  const places = [];
  for (const node of document.body.querySelectorAll(":not(script, noscript)")) {
    if (node.dataset.verdict) kinds.set(`${node.className} ${node.dataset.verdict}`, node);
    const hasText = node.firstChild && [...node.childNodes].some((child) => child.nodeType === Node.TEXT_NODE);
    if (hasText || node.tagName === "INPUT") places.push([node, null]);
  }
  places.push(...[...kinds.values()].map((node) => [node, "::before"]));
  for (const [node, pseudo] of places) {
    const size = parseFloat(getComputedStyle(node, pseudo).fontSize);
    if (size < 12) return `${size}px in ${node.outerHTML.slice(0, 100)}`;
  }
  return null;
}

// Gives the place of the first red cell, or else of the first cell, and the size of its map.
function findTarget([cell, red]) {
  const target = document.querySelector(red) ?? document.querySelector(cell);
  if (!target) return null;
  const grid = target.closest("[role=grid]");
  const rows = [...grid.querySelectorAll(":scope > [role=row]")];
  const cells = [...target.parentNode.querySelectorAll(cell)];
  const map = [...document.querySelectorAll("[role=grid]")].indexOf(grid);
  return { map, y: rows.indexOf(target.parentNode), x: cells.indexOf(target), rows: rows.length, width: cells.length };
}

// Gives the place of the focus. Outside the heat maps, `map` is -1.
function findFocus(cell) {
  const node = document.activeElement;
  const grid = node.closest("[role=grid]");
  if (!grid) return { map: -1 };
  const style = getComputedStyle(node);
  const box = node.getBoundingClientRect();
  return {
    map: [...document.querySelectorAll("[role=grid]")].indexOf(grid),
    y: [...grid.querySelectorAll(":scope > [role=row]")].indexOf(node.parentNode),
    x: [...node.parentNode.querySelectorAll(cell)].indexOf(node),
    outlined: style.outlineStyle !== "none" && parseFloat(style.outlineWidth) >= 2,
    uncovered: document.elementFromPoint(box.x + box.width / 2, box.y + box.height / 2) === node,
  };
}

function readPage([details, red]) {
  const extraScripts = Math.max(0, document.scripts.length - 2);
  return {
    text: document.body.innerText,
    details: document.querySelector(details).innerText,
    red: [...document.querySelectorAll(red)].map((cell) => cell.getAttribute("aria-label")),
    foreign_elements: document.querySelectorAll("img, iframe, svg, b, marquee").length + extraScripts,
  };
}

// Scrolls to the top, or as far down as it takes to show the heat map together with its details.
function frameDetails(details) {
  const node = document.querySelector(details);
  const needed = scrollY + node.getBoundingClientRect().bottom + 16 - innerHeight;
  const most = scrollY + node.parentNode.querySelector("[role=grid]").getBoundingClientRect().top - 8;
  scrollTo(0, needed < innerHeight / 8 ? 0 : Math.min(needed, most));
}

// Checks

const focusOf = (page) => page.evaluate(findFocus, CELL);
const detailsText = (page) => page.evaluate((details) => document.querySelector(details)?.innerText, DETAILS);

async function checkLayout(page) {
  const overflow = await page.evaluate(overflowPixels);
  ensure(overflow <= 0, `the document overflows horizontally by ${overflow}px`);
  const small = await page.evaluate(smallText);
  ensure(!small, `text is smaller than 12px: ${small}`);
}

// Presses a key and checks that the focus is then visible on the cell in row y and column x.
async function press(page, key, { map, y, x }, times = 1) {
  for (let done = 0; done < times; done++) await page.keyboard.press(key);
  const focus = await focusOf(page);
  const found = focus.map === map ? `row ${focus.y}, column ${focus.x}` : "something outside the heat map";
  ensure(focus.map === map && focus.y === y && focus.x === x, `${key} focused ${found}, not row ${y}, column ${x}`);
  ensure(focus.outlined, `the focused cell has no outline after ${key}`);
  ensure(focus.uncovered, `the focused cell is covered or out of view after ${key}`);
}

async function tabToMap(page, map) {
  let focus = { map: -1 };
  for (let tabs = 0; focus.map !== map; tabs++) {
    ensure(tabs < MOST_TABS, "Tab does not reach the heat map");
    await page.keyboard.press("Tab");
    focus = await focusOf(page);
  }
  await page.keyboard.press("Tab");
  ensure((await focusOf(page)).map !== map, "the heat map has more than one tab stop");
  await press(page, "Shift+Tab", focus);
}

async function walkTo(page, { map, y, x, rows, width }) {
  await tabToMap(page, map);
  await press(page, "Home", { map, y: 0, x: 0 });
  await press(page, "End", { map, y: 0, x: width - 1 });
  await press(page, "ArrowLeft", { map, y: 0, x: Math.max(0, width - 2) });
  await press(page, "ArrowRight", { map, y: 0, x: width - 1 });
  await press(page, "ArrowDown", { map, y: Math.min(1, rows - 1), x: width - 1 });
  await press(page, "ArrowUp", { map, y: 0, x: width - 1 });
  await press(page, "Control+End", { map, y: rows - 1, x: width - 1 });
  await press(page, "Control+Home", { map, y: 0, x: 0 });
  await press(page, "ArrowDown", { map, y, x: 0 }, y);
  if (x < width / 2) return press(page, "ArrowRight", { map, y, x }, x);
  await press(page, "End", { map, y, x: width - 1 });
  return press(page, "ArrowLeft", { map, y, x }, width - 1 - x);
}

async function openByKeyboard(page) {
  await page.keyboard.press("Enter");
  ensure(await detailsText(page), "Enter does not open the details");
  const focused = await page.evaluate((details) => document.activeElement.closest(details) !== null, DETAILS);
  ensure(focused, "Enter does not move the focus to the details");
}

// Moves the focus off the cell first, so that the click itself has to choose it.
async function checkMouse(page, expected) {
  const cell = await page.evaluateHandle(() => document.activeElement);
  await page.keyboard.press((await focusOf(page)).x > 0 ? "ArrowLeft" : "ArrowRight");
  const box = await cell.evaluate((node) => node.getBoundingClientRect().toJSON());
  await page.mouse.click(box.x + box.width / 2, box.y + box.height / 2);
  ensure((await detailsText(page)) === expected, "a click does not open the same details as Enter");
}

// Crops the bottom off a picture that has too many bytes.
async function saveScreenshot(page, file) {
  await page.evaluate(frameDetails, DETAILS);
  for (let { width, height } = page.viewportSize(); height > 0; height -= 100) {
    const picture = await page.screenshot({ path: file, clip: { x: 0, y: 0, width, height } });
    if (picture.length < MOST_SCREENSHOT_BYTES) return;
  }
}

async function checkPage(page, screenshot) {
  await checkLayout(page);
  const target = await page.evaluate(findTarget, [CELL, RED]);
  ensure(target, "the page has no heat map");
  await walkTo(page, target);
  await openByKeyboard(page);
  const shown = await page.evaluate(readPage, [DETAILS, RED]);
  await checkLayout(page);
  await press(page, "Escape", target);
  ensure(!(await detailsText(page)), "Escape does not close the details");
  await checkMouse(page, shown.details);
  if (screenshot) await saveScreenshot(page, screenshot);
  return shown;
}

async function checkView(browser, url, { name, width, height }, directory) {
  const page = await browser.newPage({ viewport: { width, height } });
  const complaints = await watch(page);
  let shown;
  try {
    const response = await page.goto(url);
    ensure(response.ok(), `the page has HTTP status ${response.status()}`);
    shown = await checkPage(page, directory && path.join(directory, `audit-${name}.png`));
  } catch (error) {
    complaints.push(error.message);
  }
  await page.close();
  ensure(complaints.length === 0, `at width ${width}: ${complaints.join("; ")}`);
  return shown;
}

async function main([url, directory]) {
  ensure(url, "usage: node check.js URL [SCREENSHOT_DIRECTORY]");
  const browser = await chromium.launch({ executablePath: findChromium(), args: FLAGS });
  try {
    const [wide] = await Promise.all(VIEWS.map((view) => checkView(browser, url, view, directory)));
    console.log(JSON.stringify(wide));
  } finally {
    await browser.close();
  }
}

main(process.argv.slice(2)).catch((error) => {
  console.error(`check.js: ${error.message}`);
  process.exitCode = 1;
});
