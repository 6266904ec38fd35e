import assert from "node:assert/strict";
import { address, page, sh, signIn } from "./browser.js";
import { CREATE, confirm, follow, look, open, press, sees, test } from "./harness.js";
import { claims, issuer } from "./provider.js";

test("a worker points to the manager, where an admin signs in and makes an account and a token", async () => {
  await page.goto(`https://${process.env.NODE2}`);
  assert.equal(page.url(), `${address}/`);
  await signIn("ada", "wrong");
  await sees("wrong name or password");
  await look("sign-in");
  await signIn();
  await open("Accounts");
  await press("Create an account");
  await confirm({ Name: "bob", Role: "read-only", Password: "correct-horse" });
  await sees("bobread-only");
  await open("Tokens");
  await press("Create a token");
  await confirm({ Name: "ci", Role: "operator:shop", Days: "30" }, "skep_ci_");
  await look("token");
  await press("Close");
  await open("Profile");
  await look("profile");
  await press("Sign out");
});

test("buttons follow the role at once, and a new password ends the session", async () => {
  sh(`${CREATE} --name other skep/whoami`);
  await signIn("bob");
  await open("Services");
  await sees("3 of 3");
  assert.equal(await page.getByText(/^(Scale|Accounts)/).count(), 0);
  await open("Stacks");
  await follow("shop");
  await sees("shop_data", ".member");
  assert.equal(await page.getByText(/^(More|Variables|Run a command|Remove)$/).count(), 0);
  await open("Services");
  sh("skep account update bob --role operator:shop");
  await press("Scale shop_web");
  await confirm({ Replicas: "1" });
  assert.equal(await page.getByLabel("Scale other").count(), 0);
  await follow("shop_db");
  await follow("Terminal");
  await sees("/ #", ".xterm-rows");
  sh("mkdir target; skep backup target set $PWD/target --schedule off");
  await open("Backups");
  await sees("There are no recent runs");
  await sees("Set policy");
  const buttons = await page.locator("main button:not(th *)").allInnerTexts();
  assert.deepEqual(buttons, ["Back up all", "CSV", "Set policy"]);
  await open("Profile");
  await press("Change your password");
  await confirm({ Current: "correct-horse", New: "battery-staple" });
  await sees("Sign in to skep");
});

test("single sign-on gives the role of the user's groups", async () => {
  sh(`skep settings set oidc.issuer=${issuer} oidc.client-secret=secret 'oidc.roles=shop=operator:shop;ops=admin'`);
  await page.reload();
  await press("Single sign-on");
  await sees("invalid peer certificate");
  sh("skep settings set trusted-ca=@provider.pem");
  await press("Single sign-on");
  await sees("grace [sub 1] has no role");
  claims.groups = ["staff", "shop"];
  await page.goto(`${address}/?code=1&state=forged`);
  await sees("did not begin here");
  await press("Single sign-on");
  await open("Profile");
  await sees("oidc grace [sub 1], with the role operator:shop");
  sh("skep settings unset oidc.roles");
  await sees("Sign in to skep");
});

test("an admin sets up a second factor, and signs in with a recovery code", async () => {
  await signIn();
  await open("Exposure");
  await sees("second factor: ada");
  await look("exposure");
  await open("Profile");
  await sees("ada (this session)");
  await press("Set up your second factor");
  const key = await page.locator("[name=NewKey]").inputValue();
  await look("enrolment");
  await confirm({ Password: "correct-horse", NewCode: sh(`oathtool --totp -b ${key}`).trim() }, "shown only now");
  const [recovery] = (await page.getByRole("dialog").innerText()).match(/(\w{4}-){4}\w{4}/) ?? [""];
  await look("recovery-codes");
  await press("Close");
  await sees("10 recovery codes left");
  await press("Sign out");
  await signIn();
  await page.locator("[name=Code]").fill(recovery);
  await press("Sign in");
  await sees("9 recovery codes left");
});

test("the content policy lets no text become markup", async () => {
  page.removeAllListeners("console");
  await assert.rejects(page.evaluate("document.body.innerHTML = '<b>'"), /TrustedHTML/);
});
